<?xml version="1.0" encoding="UTF-8"?>
<!-- The test broker. Addresses have the default settings, except those that start with "strict". -->
<configuration xmlns="urn:activemq">
  <core xmlns="urn:activemq:core">
    <jmx-management-enabled>false</jmx-management-enabled>
    <bindings-directory>${dir}/bindings</bindings-directory>
    <journal-directory>${dir}/journal</journal-directory>
    <large-messages-directory>${dir}/large</large-messages-directory>
    <paging-directory>${dir}/paging</paging-directory>
    <journal-type>NIO</journal-type>
    <journal-file-size>1M</journal-file-size>
    <journal-datasync>false</journal-datasync>
    <max-disk-usage>-1</max-disk-usage>
    <acceptors>
      <acceptor name="amqp">tcp://127.0.0.1:${port}?protocols=AMQP</acceptor>
    </acceptors>
    <address-settings>
      <address-setting match="strict.#">
        <auto-create-addresses>false</auto-create-addresses>
        <auto-create-queues>false</auto-create-queues>
      </address-setting>
    </address-settings>
  </core>
</configuration>
