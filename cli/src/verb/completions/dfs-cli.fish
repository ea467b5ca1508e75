# Asks dfs-cli for the candidates, after removing quotes and backslashes from the last word.
function __dfs_cli_candidates
    set -l words (commandline --current-process --tokenize --cut-at-cursor)
    set -l typed (commandline --current-token --cut-at-cursor | string unescape)
    COMPLETE=fish dfs-cli -- $words "$typed" 2>/dev/null
end
complete --command dfs-cli --keep-order --exclusive --arguments '(__dfs_cli_candidates)'
