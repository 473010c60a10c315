# Unpacks QEMU and a kernel in the current folder, and prepares the guest's files in `guest`.
# QEMU is not installed, because it conflicts with newer versions of qemu-utils.

download() {
    kernel=$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends:/ { print $2; exit }')
    missing=$(apt-get --simulate --no-install-recommends install qemu-system-x86 | awk '/^Inst lib[^ ]* \(/ { print $2 }')
    apt-get download qemu-system-x86 qemu-system-common qemu-system-data seabios "$kernel" $missing
}
download || { apt-get update && download; }
for package in *.deb; do dpkg --extract "$package" host; done
rm ./*.deb
mv host/boot/vmlinuz-* kernel

version=$(ls host/lib/modules)
mkdir -p guest/bin guest/dev guest/proc guest/sys guest/run guest/etc guest/tmp guest/disk "guest/lib/modules/$version"
busybox depmod -b host "$version"
modules=host/lib/modules/$version
for module in $(grep -E '/(virtio_(pci|blk|net)|tun|wireguard)\.ko:' "$modules/modules.dep" | tr -d :); do
    install -D "$modules/$module" "guest/lib/modules/$version/$module"
done
busybox depmod -b guest "$version"
rm -r host/lib/modules
cp "$(command -v busybox)" guest/bin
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
exec <>/dev/ttyS1 >&0 2>&0
stty raw -echo
mount -t ext4 /dev/vda /disk
echo "exit code $?"
while read -r line; do
    eval "$line" </dev/null
    echo "exit code $?"
done
END
chmod +x guest/init
