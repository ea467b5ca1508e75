#compdef dfs-cli
# Asks dfs-cli for the candidates. For zsh, it prints one per line as VALUE:DESCRIPTION.
_dfs_cli() {
    # Only zsh knows what ~ and variables stand for.
    if [[ $PREFIX == [~\$]* ]]; then
        _files
        return
    fi
    local -a typed=("${words[1]/#\~/$HOME}" "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}") lines open complete
    lines=(${(f)"$(COMPLETE=zsh _CLAP_COMPLETE_INDEX=$((CURRENT - 1)) $typed[1] -- "${typed[@]}" 2>/dev/null)"})
    # No space follows a directory or the name of a cluster.
    open=(${(M)lines:#*(/|\\:)})
    complete=(${lines:#*(/|\\:)})
    _describe -V values open -S '' -- complete
}
(($+functions[compdef])) || { autoload -Uz compinit && compinit }
compdef _dfs_cli dfs-cli
