# shellcheck shell=bash disable=SC2034
# The long suites. The plain .ci/run has every test that is not selected here; .ci/check_suites.py checks that.
suites=()
declare -A tools_of executable_of filter_of sources_of

# suite NAME TOOLS [EXECUTABLE FILTER]
# TOOLS are those of .ci/install, and FILTER is a filterset of nextest for one test executable.
# A suite without them is the function run_NAME of .ci/run.
suite() {
    suites+=("$1")
    tools_of[$1]=$2
    if (($# > 2)); then executable_of[$1]=$3 filter_of[$1]="binary(=$3) & kind(test) & ($4)"; fi
}

# integration NAME TOOLS MODULE [FILTER]
# Builds the harness with the feature NAME. Runs the tests of the integration's crate and of tests/tests/MODULE.
integration() {
    suite "$1" "$2" integrations "test(/^$3::/) | ${4:-none()}"
    filter_of[$1]+=" | package(evener-$1)"
    sources_of[$1]="integrations/$1/ tests/tests/$3/"
}

integration axon "postgres java axon" axon 'test(/^fuzz::/)'
integration brokers "librdkafka java kafka rabbitmq" brokers 'test(/^fuzz::/)'
integration mongodb "mongodb" mongodb
integration otlp "" traces
integration s3 "minio" storage

suite workers "postgres pgbouncer nodejs" accept 'test(/^workers::.*_conforms$/)'
suite clients "postgres pgbouncer nodejs" accept 'test(/^workers::.*_passes_its_own_tests$/)'
suite exact "postgres" accept 'test(/^changing::|^checkpoint::p5_each_.*_in_sqlite_|^exact::p4_p5_each_event_of_a_batch_/)'
suite benchmarks "postgres" accept 'test(/^benchmarks::/)'
suite sim "" sim 'test(/^pairs::no_|^mishaps::p6_no_|^status::[^t]|_hold::seed_|_identical::seed_[^1]/)'
suite failures "nodejs" accept 'test(/^failures::/)'
suite console "nodejs chromium npm_tools" accept 'test(/^(page|history::browser|findings)::|^erasure::.*_console$/)'
suite proxies "nodejs chromium npm_tools nginx" accept 'test(/^proxies::/)'
suite openapi "python_tools" accept 'test(/^openapi::schemathesis/)'
suite load "" accept 'test(/^load::/)'
suite deploy "helm promtool" tidy 'test(/^(chart|deploy_tools)::|^documents::the_chart_/)'
suite portable ""
suite lint "librdkafka"

plain_tools="postgres pgbouncer nodejs chromium npm_tools grpcurl java linters"
# The plain run has these too.
also_plain='test(/^findings::|^page::an_operator_changes_processors/)'
