#compdef hopmesh
# The program finds the candidates; if it fails, zsh completes file names.

_hopmesh() {
    local output
    if ! output=$("${(Q)words[1]}" complete -- "${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null); then
        compset -P '--*='
        _files
        return
    fi
    local -a candidates=(${(f)output})
    candidates=("${(@)candidates/$'\t'/:}")
    _describe hopmesh candidates
}

if [[ $funcstack[1] == _hopmesh ]]; then
    _hopmesh "$@"
else
    compdef _hopmesh hopmesh
fi
