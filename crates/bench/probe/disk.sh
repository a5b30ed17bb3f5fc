# Mounts XFS on a new loop device, prints the device's name, and removes everything when stdin closes. That also happens
# if the benchmark panics or is killed.
#
# Arguments: MOUNT_POINT SIZE_BYTES [v1|v2 CGROUP_DIRECTORY BYTES_PER_SECOND OPERATIONS_PER_SECOND]

set -eu
mount_point=$1 size_bytes=$2 version=${3-} cgroup=${4-} device= number=

# A limit of 0 deletes the rule.
limit_v1() {
    for direction in read write; do
        echo "$number $1" > "$cgroup/blkio.throttle.${direction}_bps_device"
        echo "$number $2" > "$cgroup/blkio.throttle.${direction}_iops_device"
    done
}

# A killed broker keeps its files and its cgroup busy until it has exited.
retry() {
    for _ in $(seq 600); do
        "$@" 2> /dev/null && return
        sleep 0.1
    done
    "$@"
}

clean_up() {
    set +e
    [ "$version" = v1 ] && [ "$number" ] && limit_v1 0 0
    mountpoint --quiet "$mount_point" && { retry umount "$mount_point" || umount --lazy "$mount_point"; }
    [ "$version" = v2 ] && [ -d "$cgroup" ] && retry rmdir "$cgroup"
    [ "$device" ] && losetup --detach "$device"
    rm -f "$mount_point.img"
    rmdir "$mount_point"
}

trap '' HUP INT PIPE TERM
trap clean_up EXIT

mkdir -p "$mount_point"
truncate --size "$size_bytes" "$mount_point.img"
device=$(losetup --find --show --direct-io=on "$mount_point.img")
name=${device#/dev/}
number=$(cat "/sys/block/$name/dev")
if [ "$(cat "/sys/block/$name/loop/dio")" != 1 ]; then
    echo "the file system of $mount_point.img does not support direct I/O: choose another --dir" >&2
    exit 1
fi

# The default size of the log depends on the size of the device, which differs between runs.
mkfs.xfs -q -K -l size=64m "$device" >&2
mount -t xfs "$device" "$mount_point"
case $version in
    v1) limit_v1 "$5" "$6" ;;
    v2)
        mkdir "$cgroup"
        echo "$number rbps=$5 wbps=$5 riops=$6 wiops=$6" > "$cgroup/io.max"
        ;;
esac

echo "$name"
read -r _ || true
