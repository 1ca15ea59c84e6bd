#!/usr/bin/env bash
# Boots a copy of a Debian system under software emulation, without a network device, and runs guest.sh in it.
# Usage: RIVVEN_CACHE=FOLDER RIVVEN_SERVICES='PACKAGE …' machine.sh SYSTEM PROGRAM …
set -euo pipefail
system=$1
shift
work=$system-machine root=$system-machine/root
rm -rf "$work" && mkdir -p "$root"
trap 'umount --quiet --recursive "$root" || true; rm -f "$work/disk"' EXIT
mkfs.ext4 -q -d "$system" "$work/disk" 24G
mount -o loop,nobarrier "$work/disk" "$root"

# Compiling under emulation would take days, so the programs are copied in.
mkdir -p "$root"/{opt/programs,opt/checkout,root/.cache/rivven-operator}
cp "$@" "$root/opt/programs"
cp -a "$RIVVEN_CACHE/bin" "$root/root/.cache/rivven-operator"
# Only this build of the broker is static, and so runs with the C library of another system.
cp -a "$RIVVEN_CACHE/broker-optimized" "$root/root/.cache/rivven-operator/broker"
cp -a --parents README.md charts deploy tests/cluster tests/systems "$root/opt/checkout"

# The machine has no network, so xtask installs its packages before the boot. Their services must not start on this machine.
inside() { chroot "$root" env -i -C /opt/checkout HOME=/root PATH=/usr/sbin:/usr/bin RIVVEN_PROGRAMS=/opt/programs "$@"; }
mount -t proc proc "$root/proc"
cp /etc/{hosts,resolv.conf} "$root/etc"
apt-config dump Acquire | grep -E '^Acquire::(https?::Proxy|Check-)' >"$root/etc/apt/apt.conf.d/90host" || true
install /dev/stdin "$root/usr/sbin/policy-rc.d" <<<$'#!/bin/sh\nexit 101'
echo update_initramfs=no >"$root/etc/initramfs-tools/update-initramfs.conf" # QEMU loads that of the original.
if [ -n "$RIVVEN_SERVICES" ]; then
  inside DEBIAN_FRONTEND=noninteractive sh -c "apt-get update && apt-get install -y --no-install-recommends $RIVVEN_SERVICES" >/dev/null
fi
inside /opt/programs/xtask packages
rm "$root"/{usr/sbin/policy-rc.d,etc/resolv.conf}
echo stock >"$root/etc/hostname"
echo '127.0.0.1 localhost stock' >"$root/etc/hosts"

cat >"$root/etc/systemd/system/quick-start.service" <<UNIT
[Unit]
After=multi-user.target
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate
[Service]
Environment=HOME=/root RIVVEN_PROGRAMS=/opt/programs
WorkingDirectory=/opt/checkout
ExecStart=/opt/checkout/tests/systems/guest.sh $RIVVEN_SERVICES
StandardOutput=tty
TTYPath=/dev/ttyS0
UNIT
umount --recursive "$root"

# Timers would start processes at random times, which guest.sh would report as left behind.
for _ in 1 2 3; do
  timeout --foreground 90m qemu-system-x86_64 -accel tcg -cpu Nehalem -smp 2 -m 6144 -nic none -display none -monitor none -serial stdio -no-reboot \
    -kernel "$system"/boot/vmlinuz-* -initrd "$system"/boot/initrd.img-* -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" \
    -append "root=/dev/vda rw console=ttyS0 quiet panic=-1 mitigations=off systemd.wants=quick-start.service \
      systemd.mask=serial-getty@ttyS0.service systemd.mask=timers.target systemd.mask=cron.service" </dev/null | tee "$work/console"
  # With two processors, QEMU 7.2 sometimes runs a breakpoint that the booting kernel has already removed from its code.
  grep -aq 'int3: 0000' "$work/console" || break
done
grep -aq '^The stock machine has passed' "$work/console"
