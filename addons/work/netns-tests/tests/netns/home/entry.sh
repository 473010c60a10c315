#!/bin/sh -e
# The entry point of all images. For each application, it uses the variables, paths, ports and users
# of the published image.
export LC_ALL=C.UTF-8

wordpress() {
    cd /var/www/html
    if [ ! -e wp-config.php ]; then
        cp -r /usr/share/wordpress/* .
        cat >wp-config.php <<'END'
<?php
foreach (['HOST', 'USER', 'PASSWORD', 'NAME'] as $key) define("DB_$key", getenv("WORDPRESS_DB_$key"));
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
END
        chown -R www-data:www-data .
    fi
    printf 'extension=%s\n' mysqlnd mysqli xml ctype >/etc/php.ini
    modules=/usr/lib/apache2/modules
    cat >/etc/apache.conf <<END
LoadModule mpm_prefork_module $modules/mod_mpm_prefork.so
LoadModule authz_core_module $modules/mod_authz_core.so
LoadModule dir_module $modules/mod_dir.so
LoadModule php_module $(echo $modules/libphp*.so)
PHPIniDir /etc
ServerName wordpress
Listen 80
User www-data
Group www-data
PidFile /tmp/apache.pid
ErrorLog "|/bin/cat"
DocumentRoot /var/www/html
DirectoryIndex index.php
<Directory />
    AllowOverride None
</Directory>
<Files *.php>
    SetHandler application/x-httpd-php
</Files>
END
    exec apache2 -d /tmp -f /etc/apache.conf -DFOREGROUND
}

# MariaDB stands in for MySQL, which Debian lacks.
mysql() {
    options='--datadir=/var/lib/mysql --innodb-log-file-size=8M'
    chown mysql:mysql /var/lib/mysql
    [ -e /var/lib/mysql/mysql ] || (become 999 999 mariadb-install-db $options --force --skip-test-db)
    cat >/tmp/init.sql <<END
CREATE DATABASE IF NOT EXISTS $MYSQL_DATABASE;
GRANT ALL ON $MYSQL_DATABASE.* TO '$MYSQL_USER'@'%' IDENTIFIED BY '$MYSQL_PASSWORD';
END
    become 999 999 mariadbd $options --socket=/tmp/socket --skip-name-resolve --init-file=/tmp/init.sql
}

# Without the SSH server of the published image.
gitea() {
    export HOME=/data/git USER=git GITEA_WORK_DIR=/data/gitea GITEA_CUSTOM=/data/gitea
    mkdir -p /data/git /data/gitea/conf
    chown -R "$USER_UID:$USER_GID" /data/git /data/gitea
    become "$USER_UID" "$USER_GID" /usr/bin/gitea web
}

syncthing() {
    export HOME=/var/syncthing STHOMEDIR=/var/syncthing/config
    chown "$PUID:$PGID" $HOME
    become "$PUID" "$PGID" /usr/bin/syncthing serve --no-browser
}

radicale() {
    chown -R 2999:2999 /data
    become 2999 2999 /usr/bin/radicale --config '' --hosts 0.0.0.0:5232 --storage-filesystem-folder /data/collections
}

qbittorrent() {
    export HOME=/config XDG_CONFIG_HOME=/config XDG_DATA_HOME=/config
    settings=/config/qBittorrent/qBittorrent.conf
    mkdir -p /config/qBittorrent
    [ -e $settings ] || printf '%s\n' '[LegalNotice]' Accepted=true '[BitTorrent]' \
        'Session\DefaultSavePath=/downloads' "Session\\Port=$TORRENTING_PORT" >$settings
    chown -R "$PUID:$PGID" /config
    chown "$PUID:$PGID" /downloads
    become "$PUID" "$PGID" qbittorrent-nox "--webui-port=$WEBUI_PORT"
}

# become UID GID COMMAND...
become() {
    uid=$1 gid=$2; shift 2
    exec /usr/bin/setpriv --reuid "$uid" --regid "$gid" --clear-groups "$@"
}

"$1"
