#!/usr/bin/env bash
# Analyses every case of the models with Verifpal, and fails if a result differs from the expected
# one. README.md describes the files. With a model and a case, it prints that case's attacks.
#
# Usage: [VERIFPAL=PROGRAM] check.sh [MODEL [CASE]]
set -euo pipefail

verifpal=${VERIFPAL:-verifpal}
# The search is incomplete, so another version may have other results.
version=1.6.7
folder=$(dirname "$0")
only_model=${1:-}
only_case=${2:-}
passed=0
failed=0

die() {
    echo "$*" >&2
    exit 1
}

# Applies a sed command to the model of the current case.
edit() {
    sed -e "$1" "$work/case.vp" >"$work/edited.vp"
    if cmp -s "$work/case.vp" "$work/edited.vp"; then
        die "$model.cases: an edit of $name changes nothing; adapt it to the model: $1"
    fi
    mv "$work/edited.vp" "$work/case.vp"
}

# Prints the names of the queries with an attack, or `none`. The result code has a letter and a
# digit for each query, and the comment behind a query is its name.
attacked_queries() {
    local code=$1 attacked=() query
    for query in $(sed -n '/^queries\[/,$ s|^\t[a-z]*? .* // ||p' "$work/case.vp"); do
        [[ $code == [a-z][01]* ]] || return 1
        [[ ${code:1:1} == 0 ]] || attacked+=("$query")
        code=${code:2}
    done
    [[ -z $code ]] && echo "${attacked[*]:-none}"
}

analyse() {
    [[ -n $name && ${only_case:-$name} == "$name" ]] || return 0

    local report found note=''
    report=$("$verifpal" verify "$work/case.vp" --sessions "$sessions" --result-code) ||
        die "$model $name: Verifpal failed"
    [[ -z $only_case ]] || echo "$report"
    found=$(attacked_queries "${report##*$'\n'}") || die "$model $name: give each query a name"
    [[ $report != *'search truncated'* ]] || note=' (search truncated)'

    if [[ $found == "$expected" ]]; then
        echo "ok      $model $name: $found$note"
        passed=$((passed + 1))
    else
        echo "FAILED  $model $name: expected attacks on [$expected], found [$found]"
        failed=$((failed + 1))
    fi
}

check_model() {
    local model=$1 name='' sessions expected line
    while IFS= read -r line <&3; do
        if [[ $line =~ ^case\ ([a-z-]+)\ sessions\ ([0-9]+)\ attacks\ (.+)$ ]]; then
            local header=("${BASH_REMATCH[@]}")
            analyse
            name=${header[1]} sessions=${header[2]} expected=${header[3]}
            cp "$folder/$model.vp" "$work/case.vp"
        elif [[ -n $line && $line != '#'* ]]; then
            edit "$line"
        fi
    done 3<"$folder/$model.cases"
    analyse
}

[[ $("$verifpal" --version 2>/dev/null) == "verifpal $version" ]] ||
    die "Install Verifpal: cargo install verifpal --version $version --locked --ignore-rust-version"

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

for file in "$folder"/${only_model:-*}.vp; do
    check_model "$(basename "$file" .vp)"
done

echo "models: $passed passed, $failed failed"
((passed > 0 && failed == 0))
