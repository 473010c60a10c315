"""Sends requests by every route to the service, until /tmp/enough exists. Prints each failure and each new answer."""
import collections, os, time, urllib.request

URLS = ["http://shop", "http://shop.home.internal", "http://web.home.internal:8080", "http://a.home.internal:30080"]


def fetch(url):
    try:
        return "answer " + urllib.request.urlopen(url, timeout=30).read().decode().strip()
    except OSError as error:
        return f"failed: {url}: {error}"


while any(fetch(url) != "answer old" for url in URLS):
    time.sleep(0.5)
counts = collections.Counter()
while not os.path.exists("/tmp/enough"):
    for result in map(fetch, URLS):
        if result not in counts:
            print(result)
        counts[result] += 1
    time.sleep(0.05)
print("in total", dict(counts))
time.sleep(3600)
