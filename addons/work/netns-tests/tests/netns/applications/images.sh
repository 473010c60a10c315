# Builds images from the files of Debian's packages, and pushes them to a registry that needs a login.
set -e

start_registry() {
    python3 -W ignore -c 'import crypt; print("me:" + crypt.crypt("secret", "$2b$04$" + "." * 22))' >/root/logins
    echo '{version: 0.1, storage: {filesystem: {rootdirectory: /var/lib/containers/registry}}, http: {addr: "localhost:5000"},
        auth: {htpasswd: {realm: test, path: /root/logins}}}' >/root/registry.yml
    systemd-run --quiet docker-registry serve /root/registry.yml
    printf '[[registry]]\nlocation = "localhost:5000"\ninsecure = true\n' >/etc/containers/registries.conf
    until curl --silent localhost:5000; do sleep 0.1; done
}

# push NAME ENTRY_POINT FILE...: BusyBox, the files and their libraries. Only the registry keeps the image.
push() {
    name=$1 entry=$2 root=/var/lib/containers/root; shift 2
    mkdir -p $root/bin $root/etc $root/tmp $root/www; chmod 1777 $root/tmp
    cp /bin/busybox $root/bin; chroot $root /bin/busybox --install -s /bin
    echo 'postgres:x:70:70::/tmp:/bin/sh' >$root/etc/passwd
    echo "$version" >$root/www/version
    for file in "$@" $(ldd "$@" 2>/dev/null | grep -o '/[^ ]* (' | tr -d '(' | sort -u); do
        cp --recursive --dereference --parents "$file" $root
    done
    tar -C $root -c . | podman import --quiet --change "ENTRYPOINT [\"$entry\"]" - localhost/new
    podman push --quiet --creds me:secret localhost/new "localhost:5000/$name"
    podman rmi localhost/new; rm -r $root
}

push_servers() {
    bin=/usr/lib/postgresql/15/bin lib=/usr/lib/postgresql/15/lib
    push redis:7 redis-server /usr/bin/redis-server /usr/bin/redis-cli
    push front:1 /bin/env /usr/bin/redis-cli $bin/psql
    push postgres:15 $bin/postgres $bin/postgres $bin/initdb $bin/pg_isready $lib/plpgsql.so $lib/dict_snowball.so \
        /usr/share/postgresql/15 /usr/share/zoneinfo/UTC
}

push_box() {
    version=$1; push box:latest /bin/env
}
