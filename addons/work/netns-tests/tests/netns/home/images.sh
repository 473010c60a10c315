#!/bin/sh -e
# Runs in the Debian tree, and packs the files of each application's packages as /images/NAME.tar.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
mount -t proc proc /proc
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get update
apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-unsafe-io \
    apache2 busybox-static git libapache2-mod-php mariadb-server-core php-xml qbittorrent-nox radicale \
    wordpress wordpress-theme-twentytwentythree
apt-get clean

# pack NAME FILE...: BusyBox, the files and their libraries.
pack() {
    name=$1 root=/tmp/image; shift
    mkdir -p /images $root/bin $root/etc $root/tmp $root/usr/bin; chmod 1777 $root/tmp
    cp /bin/busybox $root/bin; chroot $root /bin/busybox --install -s /bin
    ln -s /bin/env $root/usr/bin
    printf '%s:/tmp:/bin/sh\n' root:x:0:0: www-data:x:33:33: mysql:x:999:999: git:x:1000:1000: >$root/etc/passwd
    printf '%s:\n' root:x:0 www-data:x:33 mysql:x:999 git:x:1000 >$root/etc/group
    set -- "$@" /usr/bin/setpriv
    libraries=$(ldd "$@" 2>/dev/null | grep -o '/[^ ]* (' | tr -d '(' | sort -u)
    cp --recursive --dereference --parents "$@" $libraries $root
    tar -C $root -cf "/images/$name.tar" .
    rm -r $root
}

lib=/usr/lib/$(uname -m)-linux-gnu modules=/usr/lib/apache2/modules php=$(echo /usr/lib/php/2*)
pack wordpress /usr/sbin/apache2 $modules/libphp*.so $modules/mod_mpm_prefork.so $modules/mod_authz_core.so \
    $modules/mod_dir.so $php/mysqlnd.so $php/mysqli.so $php/xml.so $php/ctype.so \
    /usr/share/wordpress /usr/share/zoneinfo
pack mysql /usr/sbin/mariadbd /usr/bin/mariadb-install-db /usr/bin/my_print_defaults /usr/share/mysql
pack gitea /usr/bin/git /usr/bin/git-receive-pack /usr/bin/git-upload-pack /usr/bin/bash /usr/share/git-core \
    $lib/libresolv.so.2 $lib/libdl.so.2 $lib/libpthread.so.0
pack syncthing /usr/bin/curl
pack radicale /usr/bin/radicale /usr/bin/python3 /usr/lib/python3.*/lib-dynload/*.so /usr/lib/python3* /usr/bin/curl
pack qbittorrent /usr/bin/qbittorrent-nox /usr/lib/locale/C.utf8
