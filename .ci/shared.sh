# shellcheck shell=bash
# What `.ci/run` and `.ci/long` both do, each with its own build.

fail() {
    echo "$*" >&2
    exit 1
}

as_root() {
    if [ "$EUID" = 0 ]; then "$@"; else sudo --non-interactive "$@"; fi
}

# need PACKAGE COMMAND...: installs the Debian package unless the command succeeds.
need() {
    local package=$1
    shift
    "$@" &>/dev/null && return
    echo "installing $package"
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "$package"
    "$@"
}

# simulate FIRST_SEED COMMAND NAME:SEEDS...: runs so many seeds of each profile or family. COMMAND ends with its option.
simulate() {
    local first=$1 command=$2 each line failed=
    shift 2
    for each; do
        line="$command ${each%:*} --seeds $first..$((first + ${each#*:}))"
        echo "$line"
        $line || failed+=$'\n'$line
    done
    [ -z "$failed" ] || fail "failed:$failed"
}
