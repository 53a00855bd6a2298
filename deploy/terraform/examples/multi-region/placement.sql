-- Row placement. Run this once, before `warifu migrate up` creates the tables. Replace
-- the region names with yours from SHOW REGIONS FROM CLUSTER. This file has not been run,
-- because CI has no CockroachDB. docs/runbooks/cockroach.md lists unsafe settings.
--
-- Tables created afterwards default to REGIONAL BY TABLE IN PRIMARY REGION, which suits
-- Warifu. Servers in other regions add a cross-region round trip to each claim.
ALTER DATABASE warifu SET PRIMARY REGION "eu-west";
ALTER DATABASE warifu ADD REGION "eu-central";
ALTER DATABASE warifu ADD REGION "eu-north";

-- Survive the loss of a region. Each write then waits for the nearest other region.
ALTER DATABASE warifu SURVIVE REGION FAILURE;
