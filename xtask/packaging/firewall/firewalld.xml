<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Hopmesh</short>
  <description>Peer-to-peer mesh VPN, on its default ports. Enable this service if other machines must be able to connect to this one.</description>
  <port protocol="udp" port="41820-41821"/>
  <port protocol="tcp" port="41820"/>
</service>
