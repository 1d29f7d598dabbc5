# shellcheck shell=bash
# Sourced by the scripts of this folder.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
top=${here%/*/*}
export LC_ALL=C.UTF-8 PIP_DISABLE_PIP_VERSION_CHECK=1
export npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false

has() { command -v "$1" >/dev/null; }

step() {
    printf '\n=== %s (at %ss)\n' "$*" "$SECONDS"
    "$@"
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# Prints the comment at the top of the script, and exits with the given status.
usage() {
    sed -n '2,/^[^#]/s/^# \?//p' "$0"
    exit "$1"
}

# name_artifacts VERSION [LISTING]: sets the file names of the artifacts. The tag of the binary's wheel depends on the
# glibc that it needs, so it is taken from a listing of the files. npm and Helm would both choose evener-VERSION.tgz.
name_artifacts() {
    local machine tag=manylinux
    [[ ! ${2:-} =~ manylinux_[0-9]+_[0-9]+ ]] || tag=${BASH_REMATCH[0]}
    machine=$(uname -m)
    archive=evener-$1-linux-$machine.tar.gz
    deb=evener_$1-1_$(sed 's/x86_64/amd64/; s/aarch64/arm64/' <<<"$machine").deb
    binary_wheel=evener_cli-$1-py3-none-${tag}_$machine.whl
    full_wheel=evener_cli-$1-py3-none-linux_$machine.whl
    client_wheel=evener-$1-py3-none-any.whl
    client_sdist=evener-$1.tar.gz
    npm_tarball=evener-npm-$1.tgz
    chart=evener-chart-$1.tgz
    # shellcheck disable=SC2034
    artifacts=("$archive" "$deb" "$binary_wheel" "$full_wheel" "$client_wheel" "$client_sdist" "$npm_tarball" "$chart")
}

# Prints the manifests of the workspace as JSON.
workspace() { cargo metadata --manifest-path "$top/Cargo.toml" --format-version 1 --no-deps; }
