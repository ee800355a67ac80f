# shellcheck shell=bash
# What `.ci/run` and `.ci/long` both do, each with its own build. They define `cargo_test`.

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

# slow_tests [PATHSPEC...]: the names of the tests that are marked as slow.
slow_tests() {
    git grep --untracked -h -A1 -F '#[ignore = "slow"]' -- "${@:-*.rs}" | sed -En 's/.*fn ([a-z0-9_]+)\(.*/\1/p'
}

# run_slow_tests TARGET_OPTION PATHSPEC...: fails unless every one of them has run and passed.
run_slow_tests() {
    local targets=$1 names output passed
    shift
    names=$(slow_tests "$@")
    output=$(mktemp)
    # shellcheck disable=SC2086 # one argument for each name
    cargo_test "$targets" --no-fail-fast -- --ignored $names | tee "$output"
    passed=$(awk '/^test result: ok/ { sum += $4 } END { print sum }' "$output")
    rm "$output"
    [ "$passed" -eq "$(wc -l <<<"$names")" ] || fail "only $passed of these slow tests have run: $names"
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
