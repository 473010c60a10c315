"""Starts an identity provider, administers it, and logs in like a person with a browser.

Arguments: the provider's folder, its kind, its issuer, its address, a method of the classes below, and that method's arguments.
"""

import glob
import html
import json
import os
import re
import socket
import sqlite3
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request

FOLDER, KIND, ISSUER, ADDRESS, METHOD, *ARGUMENTS = sys.argv[1:]
SERVER = urllib.parse.urlsplit(ISSUER).hostname
HERE = os.path.dirname(os.path.abspath(__file__))
PASSWORD = "password"


class Browser:
    def __init__(self):
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="ca.crt"))
        direct = urllib.request.ProxyHandler({})
        self.opener = urllib.request.build_opener(tls, direct, urllib.request.HTTPCookieProcessor())

    def open(self, url, form=None):
        body = None if form is None else urllib.parse.urlencode(form).encode()
        with self.opener.open(url, body) as response:
            return response.url, response.read().decode()

    def call(self, method, url, value):
        request = urllib.request.Request(url, json.dumps(value).encode(), {"Content-Type": "application/json"}, method=method)
        with self.opener.open(request) as response:
            return response.read().decode()


class OidcProvider:
    def serve(self, packages):
        os.makedirs("accounts", exist_ok=True)
        os.execvp("node", ["node", f"{HERE}/oidc-provider.cjs", packages, ISSUER])

    def set_account(self, name, account):
        with open("account", "w") as file:
            file.write(account)
        os.rename("account", f"accounts/{name}")

    def sign(self, claims):
        print(Browser().call("POST", f"{ISSUER}/sign", json.loads(claims)))

    def log_in(self, name, url, code=""):
        """Fills in each form, until a page has none."""
        browser = Browser()
        url, page = browser.open(url)
        for _ in range(10):
            action = re.search(r'<form[^>]* action="([^"]*)"', page)
            if not action:
                return
            form = {"user_code": code, "login": name, "password": PASSWORD}
            form.update(re.findall(r'<input type="hidden" name="([^"]*)" value="([^"]*)"', page))
            url, page = browser.open(urllib.parse.urljoin(url, html.unescape(action[1])), form)
        sys.exit(f"the forms do not end: {page}")


class Glewlwyd:
    API = f"https://{SERVER}/api"
    # Lets users have the properties behind the claims `email_verified` and `groups`.
    PROPERTIES = """
        UPDATE g_user_module_instance SET gumi_parameters = json_set(gumi_parameters,
            '$.data-format.verified', json('{"read": true, "write": true}'),
            '$.data-format.team', json('{"read": true, "write": true}'));
    """

    def serve(self, downloads):
        subprocess.run(["dpkg-deb", "--extract", max(glob.glob(f"{downloads}/glewlwyd_*.deb")), "tree"], check=True)
        with open("tree/usr/share/dbconfig-common/data/glewlwyd/install/sqlite3") as schema:
            sqlite3.connect("database").executescript(schema.read() + self.PROPERTIES)
        with open("glewlwyd.conf", "w") as file:
            file.write(self.configuration())

        if os.fork():
            os.execv("tree/usr/bin/glewlwyd", ["glewlwyd", "--config-file=glewlwyd.conf"])
        self.set_up()
        print("ready")

    def configuration(self):
        modules = f"{FOLDER}/tree/usr/lib/glewlwyd"
        os.mkdir(f"{modules}/middleware")
        return f"""
            port=443
            external_url="https://{SERVER}"
            login_url="login.html"
            api_prefix="api"
            log_mode="console"
            log_level="DEBUG"
            user_module_path="{modules}/user"
            user_middleware_module_path="{modules}/middleware"
            client_module_path="{modules}/client"
            user_auth_scheme_module_path="{modules}/scheme"
            plugin_module_path="{modules}/plugin"
            use_secure_connection=true
            secure_connection_key_file="server.key"
            secure_connection_pem_file="server.crt"
            database={{ type="sqlite3"; path="database" }}
        """

    def session(self, name):
        browser = Browser()
        browser.call("POST", f"{self.API}/auth/", {"username": name, "password": PASSWORD})
        return browser

    def await_admin(self):
        for _ in range(300):
            try:
                return self.session("admin")
            except urllib.error.URLError:
                time.sleep(0.1)
        sys.exit("Glewlwyd does not answer")

    def set_up(self):
        admin = self.await_admin()
        key = subprocess.check_output(["openssl", "genrsa"], text=True)
        claim = {"mandatory": True, "on-demand": False, "scope": []}
        truth = {"type": "boolean", "boolean-value-true": "yes", "boolean-value-false": "no"}
        parameters = {
            "iss": ISSUER,
            "jwt-type": "rsa",
            "jwt-key-size": "256",
            "key": key,
            "cert": subprocess.check_output(["openssl", "rsa", "-pubout"], input=key, text=True),
            "jwks-show": True,
            "access-token-duration": 3600,
            "refresh-token-duration": 86400,
            "code-duration": 600,
            "refresh-token-rolling": True,
            "allow-non-oidc": False,
            "auth-type-code-enabled": True,
            "auth-type-refresh-enabled": True,
            "auth-type-device-enabled": True,
            "device-authorization-expiration": 600,
            "device-authorization-interval": 1,
            "pkce-allowed": True,
            "email-claim": "mandatory",
            "claims": [
                {"name": "email_verified", "user-property": "verified", **claim, **truth},
                {"name": "groups", "user-property": "team", **claim, "type": "string"},
            ],
        }
        parameters.update({f"auth-type-{it}-enabled": False for it in ["token", "id-token", "none", "password", "client"]})
        admin.call("POST", f"{self.API}/mod/plugin/", {"module": "oidc", "name": "oidc", "parameters": parameters})

        client = {
            "client_id": "hopmesh",
            "confidential": True,
            "password": "secret",
            "token_endpoint_auth_method": ["client_secret_basic"],
            "redirect_uri": ["http://127.0.0.1:41821/login"],
            "authorization_type": ["code", "refresh_token", "device_authorization"],
            "scope": ["openid"],
        }
        admin.call("POST", f"{self.API}/client/", client)

    def set_account(self, name, account):
        account = json.loads(account)
        user = {
            "username": name,
            "password": PASSWORD,
            "scope": ["openid"],
            "email": account["address"],
            "enabled": account["is_enabled"],
            "verified": "yes" if account["is_verified"] else "no",
            "team": account["groups"][0],
        }
        if not account["is_enabled"]:
            # Glewlwyd goes on accepting the refresh tokens of a disabled user.
            self.session(name).call("DELETE", f"{self.API}/oidc/token", {})

        admin = self.session("admin")
        if any(it["username"] == name for it in json.loads(admin.open(f"{self.API}/user/")[1])):
            admin.call("PUT", f"{self.API}/user/{name}", user)
        else:
            admin.call("POST", f"{self.API}/user/", user)

    def log_in(self, name, url, code=None):
        """Makes the calls of Glewlwyd's login page, which is a script."""
        browser = self.session(name)
        browser.call("PUT", f"{self.API}/auth/grant/hopmesh", {"scope": "openid"})
        try:
            browser.open(f"{url}?code={code}&g_continue" if code else f"{url}&g_continue")
        except urllib.error.HTTPError as error:
            # The pages themselves are in another package.
            if "deviceComplete" not in error.url:
                raise


def resolve(host, *rest, look_up=socket.getaddrinfo):
    return look_up(ADDRESS if host == SERVER else host, *rest)


socket.getaddrinfo = resolve
os.chdir(FOLDER)
getattr(globals()[KIND](), METHOD)(*ARGUMENTS)
