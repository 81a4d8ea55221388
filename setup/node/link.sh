#!/bin/sh
# Makes the installed Node the one that npm's scripts use. When npm 10 skips the Node of the other processor, it also
# deletes the link that both would share.
for node in node_modules/node-linux-*/bin/node; do
    [ ! -e "$node" ] || ln -sf "../../$node" node_modules/.bin/node
done
