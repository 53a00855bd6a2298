<?xml version="1.0" encoding="UTF-8"?>
<!-- The driver that examples/Inbox.java is tested with. .ci/brokers copies it to .tools/brokers/jdbc. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>warifu</groupId>
  <artifactId>test-jdbc</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.postgresql</groupId>
      <artifactId>postgresql</artifactId>
      <version>42.7.15</version>
    </dependency>
  </dependencies>
</project>
