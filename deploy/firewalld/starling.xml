<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>starling</short>
  <description>Container network: the agents, the tunnel and WireGuard, on their default ports.</description>
  <port protocol="tcp" port="7871"/>
  <port protocol="udp" port="4790"/>
  <port protocol="udp" port="7873"/>
</service>
