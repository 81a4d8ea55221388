#!/bin/sh
# Removes what the tarball's `starling up` has installed. Like `apt remove`, it keeps settings, identity and routes:
# run `starling down` first.
set -e
home=/opt/starling

[ "$(id -u)" = 0 ] || { echo 'starling: only root can uninstall it: use sudo' >&2; exit 1; }
[ -f $home/installed/files ] || { echo "starling: no tarball is installed in $home" >&2; exit 1; }

if [ -d /run/systemd/system ]; then
    systemctl stop starling.service starling-resolver.socket starling-resolver.service || true
fi
systemctl disable --quiet starling.service || true
cd $home/installed
for file in etc/*/* etc/*/*/* etc/*/*/*/*; do
    [ -f "$file" ] && [ -f "/$file" ] || continue
    ours=$(sha256sum < "$file")
    if [ ! -L "/$file" ] && [ "$ours" = "$(sha256sum < "/$file")" ]; then rm "/$file"; else echo "kept /$file, which has been edited"; fi
done
cd /
[ "$(readlink /usr/local/bin/starling)" != $home/bin/starling ] || rm /usr/local/bin/starling
while read -r file; do
    case /$file/ in // | */../*) continue ;; esac
    rm -f "$home/$file"
    case $file in */*) (cd $home && rmdir -p "${file%/*}" 2> /dev/null) || true ;; esac
done < $home/installed/files
[ ! -L $home/starling ] || rm $home/starling
rm -rf --one-file-system $home/installed $home/dist/cache /var/cache/starling
rmdir $home/dist $home 2> /dev/null || true
[ ! -e $home ] || echo "kept $home, which has other files"
rm -rf --one-file-system /run/starling/names
rmdir /var/lib/starling /run/starling/shared/labels /run/starling/shared /run/starling /etc/systemd/system/docker.service.d 2> /dev/null || true
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
