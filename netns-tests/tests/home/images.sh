#!/bin/sh -e
# Creates the images that no registry provides here: BusyBox, and the installed programs with the settings of our image.
cd "$(mktemp -d)"
mkdir -p etc run
install -d --mode=1777 tmp var/lib/hopmesh
install -D /bin/busybox bin/busybox
for program in $(busybox --list); do [ -e "bin/$program" ] || ln -s busybox "bin/$program"; done
echo hello > index.html
chmod 755 .
tar c . | docker import --change 'ENV PATH=/bin' --change 'CMD ["sleep", "1d"]' - busybox:1.37

for program in /usr/bin/hopmesh /usr/bin/hopmeshd /usr/sbin/nft; do
    cp --parents --dereference $program $(ldd $program | grep -o '/[^ ]*') .
done
tar c . | docker import --change 'ENTRYPOINT ["hopmesh"]' --change 'CMD ["join"]' \
    --change 'ENV PATH=/usr/sbin:/usr/bin HOPMESH_STATE_DIR=/var/lib/hopmesh/node HOPMESH_INTERFACE_MODE=auto HOPMESH_DHT_ENABLED=false' - localhost/hopmesh
