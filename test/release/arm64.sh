#!/bin/sh
# Runs in the emulated machine: host a has the package, and host b the image. A container on b pings a through the tunnel.
set -eux
ln -s /proc/self/fd /dev/fd
ip netns add a
ip netns add b
ip netns add container
ip -n a link add eth0 type veth peer name eth0 netns b
for host in a:1 b:2; do
    ip -n "${host%:*}" address add "10.0.1.${host#*:}/24" dev eth0
    ip -n "${host%:*}" link set eth0 up
    ip -n "${host%:*}" link set lo up
done
for shared in proc sys dev run/starling opt/cni/bin etc/cni/net.d; do
    mkdir -p "/$shared" "/image/$shared"
    mount --bind "/$shared" "/image/$shared"
done

options='--admit-anyone --tunnel always --masquerade --log-level warn'
ip netns exec a starling agent $options --name a --socket /run/a/starling.sock &
ip netns exec b env PATH=/usr/local/bin:/usr/sbin:/usr/bin "$(command -v chroot)" /image \
    starling agent $options --name b --seed 10.0.1.1 --cni-conf-dir /etc/cni/net.d --cni-bin-dir /opt/cni/bin &
until [ -e /etc/cni/net.d/10-starling.conflist ]; do sleep 1; done
/tarball/starling status --wait

echo '{"cniVersion": "1.0.0", "name": "starling", "type": "bridge", "bridge": "starling0", "ipam": {"type": "starling-ipam"}}' |
    CNI_COMMAND=ADD CNI_CONTAINERID=c CNI_NETNS=/run/netns/container CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin \
        ip netns exec b /opt/cni/bin/bridge
gateway=$(ip -n a -4 -brief address show starling0 | busybox awk '{ sub("/.*", "", $3); print $3 }')
ip netns exec container busybox ping -c 3 "$gateway"
ip -n b route show proto 83
ip netns exec b chroot /image /usr/sbin/nft-newer list tables
