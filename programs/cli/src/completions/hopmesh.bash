# Completions of hopmesh for bash. The program finds the candidates; if it fails, bash completes file names.

_hopmesh() {
    local candidates candidate
    COMPREPLY=()
    if ! candidates=$("$1" complete -- "${COMP_WORDS[@]:1:COMP_CWORD-1}" "$2" 2>/dev/null); then
        compopt -o default
        return
    fi
    while IFS=$'\t' read -r candidate _; do
        if [[ -n $candidate ]]; then
            COMPREPLY+=("$candidate")
        fi
    done <<<"$candidates"
}

complete -F _hopmesh hopmesh
