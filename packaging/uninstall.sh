#!/bin/sh
# Removes what the tarball's `starling up` has installed. Like `apt remove`, it keeps settings, identity and routes:
# run `starling down` first.
set -e
home=/opt/starling

[ "$(id -u)" = 0 ] || { echo 'starling: only root can uninstall it: use sudo' >&2; exit 1; }
[ -d $home/installed/etc ] || { echo "starling: no tarball is installed in $home" >&2; exit 1; }

if [ -d /run/systemd/system ]; then
    systemctl stop starling.service || true
fi
systemctl disable --quiet starling.service || true
cd $home/installed
for file in etc/*/* etc/*/*/*; do
    [ -f "$file" ] && [ -f "/$file" ] || continue
    if [ "$(cat "$file")" = "$(cat "/$file")" ]; then rm "/$file"; else echo "kept /$file, which has been edited"; fi
done
cd /
[ "$(readlink /usr/local/bin/starling)" != $home/bin/starling ] || rm /usr/local/bin/starling
rm -rf $home /var/cache/starling
if [ ! -e /var/lib/starling ] || rmdir /var/lib/starling 2> /dev/null; then
    rm -rf /run/starling
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
