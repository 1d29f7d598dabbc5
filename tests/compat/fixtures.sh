# shellcheck shell=bash
# Sourced by the scripts that write fixtures with their function `evener`. Changes to a temporary folder.
data=$(cd "$(dirname "${BASH_SOURCE[0]}")/../data" && pwd)
work=$(mktemp -d)
trap 'jobs -rp | xargs -r kill || true; wait; rm -rf "$work"' EXIT
cd "$work" || exit
mkdir fixture

fail() { echo "$*" >&2; exit 1; }

# Sets `out` to the folder of the fixture with this name.
require_new() {
    out=$data/$1
    [[ ! -e $out ]] || fail "$out exists, and the fixtures of a release never change"
}

# Checks the answer of a command with a jq expression.
holds() { evener "${@:2}" -o json | jq -e "$1"; }

await() {
    for _ in {1..300}; do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.2
    done
    fail "timed out waiting for $*"
}

# Saves the output of each command as one line.
record_answers() {
    local command
    for command in "$@"; do
        # shellcheck disable=SC2086 # a command has several words
        evener $command -o ndjson | jq -cs --arg command "$command" '{command: $command, lines: .}'
    done >fixture/answers.ndjson
}
