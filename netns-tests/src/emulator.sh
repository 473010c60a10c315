# Unpacks QEMU and a kernel in the current folder, and prepares the guest's files in `guest`.
# QEMU is not installed, because it conflicts with newer versions of qemu-utils.
# $0 is the script that unpacks packages of any architecture, $1 is QEMU's package, $2 the guest's Debian architecture,
# and $3 its kernel's package.

download() {
    missing=$(apt-get --simulate --no-install-recommends install "$1" | awk '/^Inst lib[^ ]* \(/ { print $2 }')
    apt-get download "$1" qemu-system-common qemu-system-data seabios $missing
}
download "$1" || { apt-get update && download "$1"; }
for package in *.deb; do dpkg --extract "$package" host; done
rm ./*.deb
sh -ec "$0" unpack.sh "$PWD/debian" bookworm "$2" download busybox-static "?reverse-depends(?exact-name($3))"
mv debian/tree/boot/vmlinuz-* kernel

version=$(ls debian/tree/lib/modules)
mkdir -p guest/bin guest/dev guest/proc guest/sys guest/run guest/etc guest/tmp guest/disk "guest/lib/modules/$version"
busybox depmod -b debian/tree "$version"
modules=debian/tree/lib/modules/$version
for module in $(grep -E '/(virtio_(pci|blk|net)|overlay|tun|wireguard)\.ko:' "$modules/modules.dep" | tr -d :); do
    install -D "$modules/$module" "guest/lib/modules/$version/$module"
done
busybox depmod -b guest "$version"
cp debian/tree/bin/busybox guest/bin
rm -r debian
for program in $(busybox --list | grep -vx busybox); do ln -s busybox "guest/bin/$program"; done

cat >guest/init <<'END'
#!/bin/sh
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
modprobe -a virtio_pci virtio_blk virtio_net tun
ip link set lo up
ip link set eth0 up
ip address add "$address" dev eth0
exec <>"/dev/$shell" >&0 2>&0
stty raw -echo
mount -t ext4 /dev/vda /disk
echo "exit code $?"
while read -r line; do
    eval "$line" </dev/null
    echo "exit code $?"
done
END
chmod +x guest/init
