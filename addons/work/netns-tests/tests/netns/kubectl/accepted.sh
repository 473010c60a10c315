#!/bin/bash
# accepted.sh FILE...: asks the server of $KUBECONFIG whether it accepts all objects of each file, and prints its reasons.
# It creates the namespaces that the files name, and nothing else.
accepted=0
for file; do
    kubectl create --dry-run=client --validate=false -f "$file" -o jsonpath='{.metadata.namespace}{"\n"}' 2>/dev/null |
        sort -u | xargs -r -n1 kubectl create namespace >/dev/null 2>&1
    problems=$(kubectl create --dry-run=server -f "$file" 2>&1 >/dev/null |
        grep -v '^Warning\|(AlreadyExists).* namespaces ')
    if [ -z "$problems" ]; then
        accepted=$((accepted + 1))
    else
        printf '%s\n%s\n\n' "$file" "$problems"
    fi
done
echo "$accepted of $# accepted"
