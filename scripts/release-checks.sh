# The checks of scripts/check-release, in the order in which they start.
#
# Builds and tests on real processes run in the foreground, one at a time, because they share the
# target directory and depend on timing. Simulations run in the background at a low priority, and
# use the CPU time that is left. A check names the function build_NAME that it needs, or `none`.
# shellcheck shell=bash disable=SC2154 # The runner defines `work` and `version`.
. .ci/common
# Every check must use the programs of this tree.
unset DFS_CLI PREVIOUS_BUILD CARGO_TARGET_DIR

# Copies the programs, so that no later build replaces them while they run.
build_optimised() {
    .ci/nightly optimised
    install -t "$work" "$cli" "$sim"
}

build_mutants() { scripts/mutants --build; }

# Limits each run by its CPU time, because a background job can wait long for a core.
simulate() {
    ulimit -t 1200
    cd "$work" && ./dfs-sim "$@" --wall-limit 180m
}

# run_seed OPTION ... SEED
run_seed() { simulate sweep "${@:1:$#-1}" --seeds "${!#}..=${!#}"; }

on_hosts() { DFS_CLI=$work/dfs-cli "scripts/$1"; }

formats_are_recorded() {
    [[ -f support/formats/releases/$version/logs.gz && ! -e support/formats/releases/unreleased ]] && return
    echo "error: the formats are not frozen; run scripts/record-formats $version" >&2
    return 1
}

# The files that can affect a check, as git pathspecs. Tests that compare the documents with the
# code are not repeated after a change to a document, because .ci/run covers them on every commit.
manifests=('*Cargo.toml' Cargo.lock rust-toolchain.toml .cargo .ci/{common,compile,optimised.toml})
shared_code=("${manifests[@]}" {sha256,core,transport,supervision,engine,actors,client}
    {mount,nodes,machine,features,stamp})
program=("${shared_code[@]}" gateway dashboard csi transfer lab cli)
simulator=("${shared_code[@]}" sim ':!sim/mutants')
no_unit_tests=(':!*/tests/*' ':!*/tests.rs')
process_tests=("${program[@]}" "${no_unit_tests[@]}" tests formats ':!support/formats/README.md')
hosts=("${program[@]}" "${no_unit_tests[@]}" scripts/hosts{,.sh} packaging/dfs.service)
all_code=(. ':!*.md' ':!docs' ':!scripts' ':!packaging' ':!sim/mutants' ':!.github')

# nightly PART PATHSPEC ...
nightly() { check "$1" foreground none ".ci/nightly $1" .ci/nightly "${@:2}"; }

# A mutant tests the tests, so it depends on them and on the files that it changes.
mutant() {
    local name=${1##*/} key value files=("$1") crate=core has_test=''
    while read -r key value; do
        case $key in
            file:) [[ ! -f $value ]] || files+=("$value") ;;
            package:) crate=${value#dfs-} ;;
            test:) has_test=yes ;;
        esac
    done <"$1"

    if [[ $has_test ]]; then files+=("$crate/*tests*"); else files+=(sim/src); fi
    name=${name%.mutant}
    check "mutant:$name" background mutants "scripts/mutants --no-build $name" "${files[@]}"
}

check formats foreground none formats_are_recorded support/formats/releases

# These cover the parts `scenarios` and `sweeps` of .ci/nightly, in smaller steps.
check scenarios background optimised "simulate scenarios" "${simulator[@]}" "${no_unit_tests[@]}"
check mirror-speed background optimised "simulate run --scenario mirror-speed --seed 1" \
    "${simulator[@]}" "${no_unit_tests[@]}"
for name in "${!focused_sweeps[@]}"; do
    sweep "seeds:$name" $((5 * 60)) 1 optimised "run_seed ${focused_sweeps[$name]}"
done
sweep seeds:new $((2 * 60 * 60)) "$(date +%s)" optimised run_seed

check tour foreground optimised "on_hosts tour" "${hosts[@]}" scripts/tour
check runbooks foreground optimised "on_hosts runbooks" "${hosts[@]}" scripts/runbooks \
    docs/guides/runbooks.md
check two-sites foreground optimised "on_hosts two-sites" "${hosts[@]}" \
    scripts/{two-sites,site-programs.sh} docs/guides/mirror.md

nightly chaos "${program[@]}" "${no_unit_tests[@]}" scripts/s3-chaos
nightly upgrade "${program[@]}" "${no_unit_tests[@]}" tests/src 'tests/extended/upgrade*' \
    scripts/upgrade
nightly access "${program[@]}" "${no_unit_tests[@]}" tests/src 'tests/extended/mount/matrix*'
nightly programs "${process_tests[@]}" ':!tests/extended/upgrade' docs/guides/nfs-smb.md
nightly readme "${all_code[@]}" ':!tests/extended'
for part in mounts machines extended; do
    nightly "$part" "${process_tests[@]}" ':!tests/integration/*.rs' ':!tests/extended/upgrade'
done

for file in sim/mutants/*.mutant; do mutant "$file"; done

nightly validation "${shared_code[@]}"
nightly leases "${manifests[@]}" core
nightly documentation "${all_code[@]}" "${no_unit_tests[@]}" ':!tests/extended' ':!tests/integration'
check packages foreground none "scripts/package; scripts/check-packages" "${program[@]}" \
    "${no_unit_tests[@]}" packaging scripts/{package,check-packages,target.sh}
