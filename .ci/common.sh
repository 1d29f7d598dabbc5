# shellcheck shell=bash
# Sourced by the scripts of this folder: changes to the top of the repository, and puts the installed tools on PATH.
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
tools=$PWD/target/ci
export PATH=$tools/bin:$PATH
export npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false
# The packages of `cargo test-more`, as arguments.
# shellcheck disable=SC2034
read -ra more_packages < <(sed -n 's/^test-more = "test \(.*\)"/\1/p' .cargo/config.toml)

step() {
    printf '\n=== %s (at %ss)\n' "$*" "$SECONDS"
    "$@"
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}
