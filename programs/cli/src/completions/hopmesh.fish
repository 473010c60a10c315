# Completions of hopmesh for fish. The program finds the candidates; if it fails, fish completes file names.

function __hopmesh_candidates
    set --local words (commandline --current-process --cut-at-cursor --tokenize)
    set --local current (commandline --current-token --cut-at-cursor)
    type --query $words[1]; or return
    $words[1] complete -- $words[2..] "$current" 2>/dev/null
    or __fish_complete_path "$current"
end

complete --command hopmesh --no-files --arguments '(__hopmesh_candidates)'
