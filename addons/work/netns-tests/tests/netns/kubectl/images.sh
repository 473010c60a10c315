# Creates the images that the chart of `helm create` names. BusyBox serves the image's tag, and a large file.
set -e
mkdir -p /root/image/bin /root/image/site
cd /root/image
cp /bin/busybox bin
chroot . /bin/busybox --install -s /bin
seq 300000 > site/numbers
for image in nginx:1.16.0 nginx:next; do
    echo "${image#*:}" > site/index.html
    tar c . | podman import --quiet --change 'STOPSIGNAL 9' \
        --change 'CMD ["sh", "-c", "echo serving-the-site; exec httpd -f -h /site"]' - "docker.io/library/$image" > /dev/null
done
