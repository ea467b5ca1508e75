# Asks dfs-cli for the candidates. Bash splits words at : and =, so the pieces are joined first.
_dfs_cli() {
    local words=("${COMP_WORDS[0]/#\~/$HOME}") word
    for word in "${COMP_WORDS[@]:1:COMP_CWORD}"; do
        if [[ $word && ($word == [:=] || ${words[-1]} == *[:=]) && ${COMP_LINE-} == *"${words[-1]}$word"* ]]; then
            words[-1]+=$word
        else
            words+=("$word")
        fi
    done
    local typed=${words[-1]} candidate
    words=("${words[@]//\\/}")
    words=("${words[@]#[\"\']}")
    # Bash replaces only what follows the last : or =, or all that follows an open quote.
    local kept=${words[-1]%"${words[-1]##*[:=]}"}
    COMPREPLY=()
    while IFS= read -r candidate || [[ $candidate ]]; do
        if [[ $typed != [\"\']* ]]; then
            printf -v candidate %q "${candidate#"$kept"}"
            [[ $typed == '~'* ]] && candidate=${candidate#\\}
        elif [[ $typed == \'* && $candidate == *\'* || $typed == \"* && $candidate == *[\"\\\$\`!]* ]]; then
            # The open quote would not protect this name from the shell.
            continue
        fi
        COMPREPLY+=("$candidate")
    done < <(COMPLETE=bash _CLAP_COMPLETE_INDEX=$((${#words[@]} - 1)) "${words[0]}" -- "${words[@]}" 2>/dev/null)
    [[ ${COMPREPLY-} == *[/:=] ]] && compopt -o nospace 2>/dev/null
    return 0
}
complete -F _dfs_cli dfs-cli
