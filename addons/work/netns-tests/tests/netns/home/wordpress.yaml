# A server and its database, each with a named volume.
volumes: {wordpress: , db: }
services:
  db:
    image: mysql:8.0
    environment: {MYSQL_DATABASE: blog, MYSQL_USER: writer, MYSQL_PASSWORD: secret, MYSQL_RANDOM_ROOT_PASSWORD: "1"}
    volumes: [db:/var/lib/mysql]
    restart: always
  wordpress:
    image: wordpress
    environment: {WORDPRESS_DB_HOST: db, WORDPRESS_DB_NAME: blog, WORDPRESS_DB_USER: writer, WORDPRESS_DB_PASSWORD: secret}
    volumes: [wordpress:/var/www/html]
    ports: ["8080:80"]
    restart: always
