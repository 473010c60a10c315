"""Uses the applications through their own interfaces. The argument names a function.

A `ping` succeeds once its application answers. A `write` stores data, and a `read` prints it.
"""

import base64
import hashlib
import json
import pathlib
import random
import re
import sys
import time
import urllib.parse
import urllib.request
import xmlrpc.client

WORDPRESS = "http://wordpress--wordpress.home.internal:8080"
GITEA = "http://server--gitea.home.internal:3000"
RADICALE = "http://radicale--radicale.home.internal:5232"
QBITTORRENT = "http://qbittorrent--qbittorrent.home.internal:8080/api/v2"
SYNCTHING = "http://127.0.0.1:8384/rest"

USER, PASSWORD, EMAIL = "ada", "a-long-secret", "ada@example.org"
LOGIN = {"Authorization": "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()}
JSON = {"Content-Type": "application/json"}
NOTE = b"written by ada"
UPLOAD = random.Random(1).randbytes(1_000_000)
BROWSER = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())


def wordpress_ping():
    call(f"{WORDPRESS}/wp-admin/install.php")


def wordpress_write():
    account = {"user_name": USER, "admin_password": PASSWORD, "admin_password2": PASSWORD, "admin_email": EMAIL}
    page = call(f"{WORDPRESS}/wp-admin/install.php?step=2", form(weblog_title="Home", **account))
    assert b"Success!" in page, page
    api = xmlrpc.client.ServerProxy(f"{WORDPRESS}/xmlrpc.php").wp
    api.uploadFile(0, USER, PASSWORD, {"name": "upload.zip", "type": "application/zip", "bits": UPLOAD})
    for _ in range(3):
        wordpress_post()


def wordpress_post():
    api = xmlrpc.client.ServerProxy(f"{WORDPRESS}/xmlrpc.php").wp
    api.newPost(0, USER, PASSWORD, {"post_title": "Diary", "post_content": NOTE.decode(), "post_status": "publish"})


def wordpress_read():
    for post in json.loads(call(f"{WORDPRESS}/?rest_route=/wp/v2/posts&orderby=id")):
        print(post["id"], post["date"], post["title"]["rendered"], post["content"]["rendered"].strip())
    [upload] = json.loads(call(f"{WORDPRESS}/?rest_route=/wp/v2/media"))
    assert call(upload["source_url"]) == UPLOAD
    print(upload["source_url"])
    page = call(WORDPRESS)
    assert NOTE in page, page
    print("front page", hashlib.sha256(page).hexdigest())


def gitea_ping():
    call(GITEA)


def gitea_write():
    paths = {"db_path": "/data/gitea/gitea.db", "repo_root_path": "/data/git/repositories", "log_root_path": "/data/gitea/log"}
    server = {"db_type": "sqlite3", "app_name": "Home", "run_user": "git", "domain": "home", "http_port": 3000}
    account = {"admin_name": USER, "admin_passwd": PASSWORD, "admin_confirm_passwd": PASSWORD, "admin_email": EMAIL}
    call(GITEA, form(app_url=GITEA, **paths, **server, **account))

    # The server starts again after its installation.
    while not gitea_has_api():
        time.sleep(0.5)
    call(f"{GITEA}/api/v1/user/repos", {"name": "notes", "auto_init": True}, LOGIN)
    call(f"{GITEA}/api/v1/repos/ada/notes/contents/note", {"content": base64.b64encode(NOTE).decode()}, LOGIN)


def gitea_read():
    print([commit["sha"] for commit in json.loads(call(f"{GITEA}/api/v1/repos/ada/notes/commits"))])
    print(call(f"{GITEA}/api/v1/repos/ada/notes/raw/note"))


def radicale_ping():
    call(RADICALE)


def radicale_write():
    event = ["BEGIN:VEVENT", "UID:1", "DTSTART:20270101T120000Z", f"SUMMARY:{NOTE.decode()}", "END:VEVENT"]
    calendar = "\r\n".join(["BEGIN:VCALENDAR", "VERSION:2.0", *event, "END:VCALENDAR"])
    call(f"{RADICALE}/ada/diary/", None, LOGIN, "MKCALENDAR")
    call(f"{RADICALE}/ada/diary/1.ics", calendar.encode(), LOGIN, "PUT")


def radicale_read():
    print(call(f"{RADICALE}/ada/diary/1.ics", None, LOGIN))


def qbittorrent_ping():
    assert call(f"{QBITTORRENT}/auth/login", form(username="admin", password="adminadmin")) == b"Ok."


def qbittorrent_write():
    """Adds a torrent whose file is in the machine's folder."""
    pathlib.Path("/path/to/downloads", NOTE.decode()).write_bytes(UPLOAD)
    sizes = (len(UPLOAD), len(NOTE), NOTE, 1 << 20, hashlib.sha1(UPLOAD).digest())
    torrent = b"d4:infod6:lengthi%de4:name%d:%s12:piece lengthi%de6:pieces20:%see" % sizes
    head = b'Content-Disposition: form-data; name="torrents"; filename="a.torrent"\r\nContent-Type: application/x-bittorrent'
    body = b"--part\r\n%s\r\n\r\n%s\r\n--part--\r\n" % (head, torrent)
    qbittorrent_ping()
    assert call(f"{QBITTORRENT}/torrents/add", body, {"Content-Type": "multipart/form-data; boundary=part"}) == b"Ok."


def qbittorrent_read():
    qbittorrent_ping()
    [torrent] = json.loads(call(f"{QBITTORRENT}/torrents/info"))
    assert torrent["progress"] == 1, torrent
    print(torrent["hash"], torrent["name"], torrent["added_on"])


def syncthing_ping():
    syncthing("system/ping")


def syncthing_write():
    """Shares a folder that has a file of the machine's user."""
    pathlib.Path("/wherever/st-sync", NOTE.decode()).write_bytes(UPLOAD)
    syncthing("config/folders", {"id": "notes", "path": "/var/syncthing"})


def syncthing_read():
    file = syncthing(f"db/file?folder=notes&file={urllib.parse.quote(NOTE)}")["local"]
    assert file["size"] == len(UPLOAD), file
    print(syncthing("system/status")["myID"], file["name"], file["version"])


def syncthing(path, body=None):
    settings = pathlib.Path("/wherever/st-sync/config/config.xml").read_text()
    key = re.search("<apikey>(.*)</apikey>", settings)[1]
    return json.loads(call(f"{SYNCTHING}/{path}", body, {"X-API-Key": key}) or "null")


def form(**fields):
    return urllib.parse.urlencode(fields).encode()


def gitea_has_api():
    try:
        return "version" in json.loads(call(f"{GITEA}/api/v1/version"))
    except (OSError, ValueError):
        return False


def call(url, body=None, headers={}, method=None):
    if isinstance(body, dict):
        body, headers = json.dumps(body).encode(), headers | JSON
    return BROWSER.open(urllib.request.Request(url, body, headers, method=method), timeout=90).read()


globals()[sys.argv[1]]()
