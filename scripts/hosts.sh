# Separate hosts on one machine, for scripts/tour, scripts/runbooks and scripts/two-sites.
#
# Each host has its own network, name and mounts. Their links have an MTU of 1500, and no connection to any other network. Each disk is an ext4 image.
# The services run the ExecStart of packaging/dfs.service as its user. systemd does not run, so the restrictions of the unit do not apply.
# shellcheck shell=bash disable=SC2034,SC2154 # This file shares variables with the scripts that source it.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
if [[ ${1-} != --inside ]]; then
    [[ ${DFS_CLI-} ]] || cargo build --release --quiet --bin dfs-cli --manifest-path "$root/Cargo.toml"
    # All processes, namespaces and mounts disappear when the script exits.
    exec env -i PATH="/usr/bin:/usr/sbin:$PATH" PREVIOUS_BUILD="${PREVIOUS_BUILD-}" unshare --net --pid --kill-child --mount-proc \
        "$(realpath "$0")" --inside "$(realpath "${DFS_CLI:-$root/target/release/dfs-cli}")"
fi
cli=$2 dir=$(mktemp -d)
declare -A hosts services
cd "$dir"
# Hosts have their own /mnt and /var/lib, which could hide the source tree.
cp -r "$root/scripts/hosts" python
trap 'exit 1' INT TERM
trap '(($? == 0)) || { echo "${0##*/} has failed; see $dir" >&2; exit 1; }' EXIT

step() { printf '\n== %s (%s s)\n' "$1" "$SECONDS"; }
unit() { sed -n "s/^$1=//p" "$root/packaging/dfs.service"; }
user=$(unit User)

# Runs a command as root on host $1.
on() { HOME=$dir/home$1 nsenter --target "${hosts[$1]}" --net --mount --uts --wdns="$dir" "${@:2}"; }
admin() { on 1 dfs-cli "$@"; }

# Waits until the output of a command has a line that matches $1, and prints it.
expect() {
    local end=$((SECONDS + 120))
    until { "${@:2}" 2>&1 || true; } | grep -E -- "$1"; do
        ((SECONDS < end)) || { echo "never seen in '${*:2}': $1" >&2; "${@:2}" >&2; return 1; }
        sleep 0.5
    done
}

# Does what installing the package with the program $1 does, for all hosts.
install_package() {
    chmod 755 "$dir"
    install -D "$1" program/dfs-cli
    mkdir bin
    ln -s "$dir/program/dfs-cli" bin/
    mount -t overlay overlay -o "lowerdir=$dir/bin:/usr/bin" /usr/bin
    { grep -v "^$user:" /etc/passwd; echo "$user:x:64123:64123::/var/lib/dfs:/usr/sbin/nologin"; } >passwd
    { grep -v "^$user:" /etc/group; echo "$user:x:64123:"; } >group
    mount --bind passwd /etc/passwd
    mount --bind group /etc/group
}

connect_switch() {
    ip link add switch address 02:00:00:00:00:01 type bridge
    ip link set switch up
}

# Mounts a new file system on /mnt/disk$2 of host $1.
insert_disk() {
    local image
    image=$(mktemp -p "$dir" "disk$1-$2.XXX")
    truncate -s 8G "$image"
    mkfs.ext4 -q -m 0 -E lazy_itable_init,lazy_journal_init "$image"
    on "$1" mount --mkdir -o loop,noinit_itable "$image" "/mnt/disk$2"
}

# Lets every later access to /mnt/disk$2 of host $1 fail with EIO.
break_disk() { on "$1" python3 "$dir/python/break_disk.py" "/mnt/disk$2"; }

# Creates host $1 with $2 disks.
create() {
    unshare --net --mount --uts sleep infinity &
    hosts[$1]=$!
    expect sleep cat "/proc/$!/comm" >/dev/null
    mkdir "home$1" "var$1"
    install -d -m 700 -o "$user" -g "$user" "var$1/dfs"
    ip link add "link$1" mtu 1500 type veth peer name eth0 mtu 1500 netns "${hosts[$1]}"
    ip link set "link$1" master switch up
    on "$1" sh -ec "ip address add 10.0.0.$1/24 dev eth0; ip link set eth0 up; ip link set lo up; ip route add default via 10.0.0.254
        echo h$1 >/proc/sys/kernel/hostname; mount --bind var$1 /var/lib; mount -t tmpfs -o mode=755 tmpfs /mnt"
    for disk in $(seq "$2"); do insert_disk "$1" "$disk"; done
}

# Writes what services report on the socket `notify` to the file `notified`, each line after the process id of its sender.
listen_as_manager() {
    python3 "$dir/python/notify_listener.py" notify >notified &
    expect listening cat notified >/dev/null
}

# Starts the service of host $1 as systemd would, and waits until it is ready.
start() {
    local command
    read -ra command < <(unit ExecStart)
    (umask "$(unit UMask)"
        NOTIFY_SOCKET=$dir/notify WATCHDOG_USEC=$(unit WatchdogSec)000000 exec nsenter --target "${hosts[$1]}" --net --mount --uts \
            setpriv --reuid "$user" --regid "$(unit Group)" --clear-groups --no-new-privs "${command[@]}") >>"host$1.log" 2>&1 &
    services[$1]=$!
    expect "^$! READY=1" cat notified >/dev/null
}

stop() { kill -TERM "${services[$1]}"; wait "${services[$1]}"; }
status_line() { admin status | tr -s '\n ' ' '; echo; }
whole() { expect " $1 of $1 responding storage $2 of $2 alive (files|gateways)" status_line >/dev/null; }
repaired() { expect " 0 under-replicated, 0 unavailable, 0 misplaced" admin fsck; }

# Begins the runbook $1. It is in the file $manual, under a heading that begins with $heading.
runbook() {
    step "$1"
    echo "$heading $1" >>followed
    words=$(sed -n "/^$heading $1\$/,/^$heading /p" "$manual")
}

# Runs the command $2 of the present runbook on host $1. Its word in capitals stands for $3. Questions are answered with yes.
follow() {
    # The command appears either inline or after a prompt in a console block.
    [[ $words == *"\`$2\`"* || $words == *"\$ $2"$'\n'* ]] ||
        { echo "the runbook does not say: $2" >&2; exit 1; }
    local line=$2
    (($# < 3)) || line=$(sed -E "s#\b[A-Z]{4,}\b#$3#" <<<"$2")
    echo "h$1# $2"
    case $line in
        "systemctl stop dfs") stop "$1" ;;
        "systemctl start dfs" | "systemctl enable --now dfs") start "$1" ;;
        "systemctl restart dfs") stop "$1" && start "$1" ;;
        *) on "$1" python3 "$dir/python/confirm.py" "$line" </dev/null ;;
    esac
}

eventually() {
    local end=$((SECONDS + 180))
    until "$@" >last 2>&1; do ((SECONDS < end)) || { cat last; return 1; }; sleep 1; done
}
power_off() { pkill -KILL -P "${services[$1]}" || true; kill -KILL "${services[$1]}"; wait "${services[$1]}" || true; }
