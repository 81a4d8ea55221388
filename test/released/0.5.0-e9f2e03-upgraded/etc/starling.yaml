# Written by starling up. Change it with starling set. See docs/reference/configuration.md.
pool:
  - 10.48.0.0/12
  - fd00:48::/48
operatorKey:
  - starling-operator:H3yEWAU3aCwOh5W6oFcA5-QKaowffP7tUotsDBWVXMI
joinTokenFile: /etc/starling/token
encrypt: on
acceptPrefixes:
  - 10.48.0.0/12
  - fd00:48::/48
  - 192.168.0.0/16
masquerade: true
openForward: true
dns: true
dockerPlugin: /run/docker/plugins/starling.sock
prefixLength:
  - 22
  - 58
clusterKeyFile: /etc/starling/cluster.key
isolate: projects
staged:
  - isolate
