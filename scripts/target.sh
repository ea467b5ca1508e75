# Builds and runs programs for another architecture, with Debian's cross compilers and qemu-user.
# shellcheck shell=bash disable=SC2034 # The scripts that source this file use its variables.

# Sets the variables that describe the target triple $1, or this machine if that is empty.
select_target() {
    triple=${1:-$(uname -m)-unknown-linux-gnu}
    case $triple in
        x86_64-unknown-linux-gnu) deb_arch=amd64 elf_machine='\x3e\x00' ;;
        aarch64-unknown-linux-gnu) deb_arch=arm64 elf_machine='\xb7\x00' ;;
        *)
            echo "error: $triple is not supported; use {x86_64,aarch64}-unknown-linux-gnu" >&2
            exit 2
            ;;
    esac
    arch=${triple%%-*}
    target_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")
    tool_prefix='' emulator='' cargo_target=()
    [[ $arch != "$(uname -m)" ]] || return 0

    target_dir+=/$triple
    tool_prefix=$arch-linux-gnu- emulator=qemu-$arch cargo_target=(--target "$triple")
    local linker=CARGO_TARGET_${arch^^}_UNKNOWN_LINUX_GNU_LINKER
    export "$linker=${!linker:-${tool_prefix}gcc}"
    export QEMU_LD_PREFIX=${QEMU_LD_PREFIX:-/usr/$arch-linux-gnu}
}

# Runs a command in a namespace in which the kernel starts the target's programs through qemu-user.
# Starting only the first process through qemu is not enough, because dfs-cli runs itself.
with_emulation() {
    # Match the header of a 64-bit ELF executable or shared object. The flag P preserves argv[0].
    local padding='\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00'
    local magic="\x7fELF\x02$padding\x02\x00$elf_machine"
    local mask="\xff\xff\xff\xff\xff$padding\xfe\xff\xff\xff"

    # From Linux 6.7 on, a user namespace has its own binfmt_misc, so the machine stays unchanged.
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    unshare --map-root-user --mount bash -ec '
        mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
        echo "$1" >/proc/sys/fs/binfmt_misc/register
        exec "${@:2}"' bash ":$arch:M::$magic:$mask:$(command -v "$emulator"):P" "$@"
}
