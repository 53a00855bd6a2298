import { cleanup, screen } from "@testing-library/react";
import { afterEach, expect, test } from "vitest";
import { ActivityService, AlertKind } from "../src/gen/warifu/v1/activity_pb";
import { InstallationBanners } from "../src/platform/InstallationBanners";
import { renderWithServer, ownerSession } from "./render";

afterEach(cleanup);

test.each([
  ["Store unavailable", AlertKind.STORE_UNAVAILABLE],
  ["Restore not yet accepted", AlertKind.RESTORE],
  ["Database failover or restore", AlertKind.FAILOVER],
  ["Suspect store clock", AlertKind.CLOCK_SUSPECT],
  ["Fail-open activity", AlertKind.FAIL_OPEN],
  ["Attention needed", AlertKind.UNSPECIFIED],
])("a platform admin sees the banner %s, with its message as text", async (name, kind) => {
  const alerts = [{ kind, message: "<b>Run</b> `warifu doctor`." }];
  renderWithServer(<InstallationBanners />, (router) => router.rpc(
    ActivityService.method.getInstallationStatus, () => ({ alerts }),
  ), {
    ...ownerSession,
    platform: true,
    scopes: ["admin:platform"],
  });
  const banner = await screen.findByRole("alert", { name });
  expect(banner.textContent).toContain("<b>Run</b> warifu doctor.");
  expect(banner.querySelector("code")?.textContent).toBe("warifu doctor");
});
