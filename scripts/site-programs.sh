# The programs that scripts/two-sites moves between the sites: a login server, an S3 application and a pod with a volume.
#
# A site is named by the number of its first host. Its login server and its CSI driver run on the host with that number plus 10.
# The file `journal` has a line for each piece of work. All three programs store the same lines.
# shellcheck shell=bash disable=SC2016,SC2154 # The hosts expand the quoted variables, and scripts/hosts.sh sets others.
declare -A keys drivers
capability='{ mount {} access_mode { mode: MULTI_NODE_MULTI_WRITER } }'
volume='' volume_mib=16

find_invitation() { grep -o 'dfs1-[A-Za-z0-9_-]*'; }
on_server() { on $(($1 + 10)) "${@:2}"; }
# Runs the shell command $3 on the login server of site $1, with the uid $2.
as_uid() { on_server "$1" setpriv --reuid "$2" --regid "$2" --clear-groups sh -ec "$3"; }
csi() { on_server "$1" python3 python/csi_call.py "/mnt/$2.sock" "${@:2}"; }

# Sends an S3 request for the path $2 to site $1. Further arguments go to curl.
s3() {
    on "$1" curl --silent --show-error --fail-with-body --aws-sigv4 aws:amz:us-east-1:s3 --user "${keys[$1]}" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:3}" "http://127.0.0.1:9000/$2"
}

create_access_key() {
    keys[$1]=$(follow "$1" "dfs-cli s3 key create --user web --json" | sed -n '/^{/,/^}/p' | jq -er '.access_key_id + ":" + .secret_access_key')
}

# Does what `kubectl apply` and the kubelet do with the Secrets in secrets.json, at site $1.
apply_secrets() {
    local part
    for part in controller mounter; do
        (umask 077; jq -er --arg part "$part" '.items[] | select(.metadata.name | endswith($part)).stringData["client.toml"]' secrets.json >secret)
        mv secret "$part$1.toml"
    done
}

start_driver() {
    local enter=(nsenter --target "${hosts[$(($1 + 10))]}" --net --mount --uts)
    "${enter[@]}" dfs-cli csi controller --socket /mnt/Controller.sock --secret "$dir/controller$1.toml" --state-dir /mnt/controller >>"csi$1.log" 2>&1 &
    drivers[controller]=$!
    "${enter[@]}" dfs-cli csi mounter --socket /mnt/Node.sock --secret "$dir/mounter$1.toml" --state-dir /mnt/mounter --volumes-dir /mnt/volumes >>"csi$1.log" 2>&1 &
    drivers[mounter]=$!
}

# Starts all programs at site $1, with new keys. The first call creates the volume, whose id never changes.
start_programs() {
    runbook "Move your applications"
    rm -f login.toml
    follow $(($1 + 10)) "dfs-cli join INVITATION --client-file login.toml" "$(follow "$1" "dfs-cli invite user login" | find_invitation)"
    on_server "$1" mkdir -p /mnt/dfs
    on_server "$1" dfs-cli mount /mnt/dfs --cluster "$dir/login.toml" --allow-other -d

    create_access_key "$1"

    follow "$1" "dfs-cli csi setup k8s >secrets.json"
    apply_secrets "$1"
    start_driver "$1"
    [[ $volume ]] || volume=$(csi "$1" Controller CreateVolume "name: 'pvc-1' capacity_range { required_bytes: $((volume_mib << 20)) }
        volume_capabilities $capability parameters { key: 'directory' value: 'k8s' }" | jq -er .volume.volumeId)
    csi "$1" Node NodeStageVolume "volume_id: '$volume' staging_target_path: '/mnt/volume' volume_capability $capability"
}

stop_programs() {
    on_server "$1" dfs-cli umount /mnt/dfs
    csi "$1" Node NodeUnstageVolume "volume_id: '$volume' staging_target_path: '/mnt/volume'"
    kill "${drivers[@]}"
    wait "${drivers[@]}" || true
}

expand_volume() {
    ((volume_mib += 16))
    csi "$1" Controller ControllerExpandVolume "volume_id: '$volume' capacity_range { required_bytes: $((volume_mib << 20)) }"
}
snapshot_volume() { csi "$1" Controller CreateSnapshot "source_volume_id: '$volume' name: '$2'"; }

# Lets each program at site $1 store the line $2.
use_programs() {
    echo "$2" >>journal
    as_uid "$1" 1000 "echo $2 >>/mnt/dfs/home/alice/journal; echo $2 >>/mnt/volume/journal"
    s3 "$1" photos/journal --upload-file journal
}

# Checks that the programs at site $1 have all their data, and the same limits as ever.
check_programs() {
    as_uid "$1" 1000 'cat /mnt/dfs/home/alice/journal' | diff journal -
    expect "Permission denied" as_uid "$1" 1001 'ls /mnt/dfs/home/alice'
    expect "quota exceeded" as_uid "$1" 1000 'dd if=/dev/urandom of=/mnt/dfs/home/alice/large bs=1M count=3 conv=fsync'
    as_uid "$1" 1000 'rm -f /mnt/dfs/home/alice/large'

    s3 "$1" photos/journal | diff journal -
    expect "<Status>Enabled" s3 "$1" 'photos?versioning='

    as_uid "$1" 1000 'cat /mnt/volume/journal' | diff journal -
    expect "^ *$volume_mib\$" on_server "$1" df --block-size 1M --output=size /mnt/volume
}
