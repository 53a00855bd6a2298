package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/loadtest/ratio"
)

// A role names the workload that a benchmark child process runs. These roles run a Node program.
const (
	roleNodeClaim = "node-claim"
	roleNodeRedis = "node-redis"
	roleNodeFleet = "node-fleet"
)

// The Node benchmark scripts and the built SDK that they import, relative to the repository root.
const (
	nodeProgram      = "sdk/typescript/bench/claims.mjs"
	nodeFleetProgram = "sdk/typescript/bench/fleet.mjs"
	nodePackage      = "sdk/typescript/dist/index.mjs"
)

// typeScriptClient compares claims through the TypeScript SDK with SET NX through ioredis.
func typeScriptClient(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	if _, err := os.Stat(nodePackage); err != nil {
		return nil, fmt.Errorf("%w; run `make ts-build`, or use -only to skip typescript", err)
	}
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	redis, err := f.startRedis(ctx)
	if err != nil {
		return nil, err
	}
	claims := f.side("TypeScript SDK, 256 callers", ours.job(roleNodeClaim, callersSDK))
	sets := f.side("ioredis SET NX PX, fsync always", redis.job(roleNodeRedis, callersSDK))
	return &ratio.Experiment{
		Name: f.name, Sides: []ratio.Side{claims, sets},
		Comparisons: []ratio.Comparison{{ID: f.name, Unit: "claims", Ours: claims.Name, Against: sets.Name, Budget: 1}},
	}, nil
}

// nodeClaims returns a role's function, which generates load from Node and measures the server's
// CPU time.
func nodeClaims(side string) func(context.Context, *job) (measure.Sample, error) {
	return func(ctx context.Context, j *job) (s measure.Sample, err error) {
		plan := j.plan()
		cmd := exec.CommandContext(ctx, "node", nodeProgram, side, j.Address, j.Key,
			strconv.Itoa(plan.Callers), milliseconds(plan.Warm), milliseconds(plan.Window))
		process.DieTogether(cmd)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.StdoutPipe()
		if err != nil {
			return s, fmt.Errorf("start node: %w", err)
		}
		if err := cmd.Start(); err != nil {
			return s, fmt.Errorf("start node: %w", err)
		}
		waitForProfile := j.profileServer(ctx)
		readErr := readNode(bufio.NewReader(out), plan.ServerPID, &s)
		if err := errors.Join(cmd.Wait(), readErr, waitForProfile()); err != nil {
			return s, fmt.Errorf("node, %s: %w: %s", side, err, stderr.String())
		}
		s.ServerCPUAfter, err = process.Settle(ctx, func() (float64, error) { return process.CPUSeconds(plan.ServerPID) })
		return s, err
	}
}

// readNode reads the line that the script prints when it starts measuring, and then its results. It
// records the server's CPU time between the two.
func readNode(out *bufio.Reader, serverPID int, s *measure.Sample) error {
	if line, err := out.ReadString('\n'); err != nil || line != "counting\n" {
		return fmt.Errorf("unexpected output %q: %w", line, err)
	}
	before, err := process.CPUSeconds(serverPID)
	if err != nil {
		return err
	}
	if err := json.NewDecoder(out).Decode(s); err != nil {
		return fmt.Errorf("read its counters: %w", err)
	}
	after, err := process.CPUSeconds(serverPID)
	s.ServerCPU = after - before
	return err
}

// nodeFleet claims and completes events from Node. The script reads the job, and chooses between the
// SDK and the plain table by the address.
func nodeFleet(ctx context.Context, j *job) (s measure.Sample, err error) {
	input, err := json.Marshal(j)
	if err != nil {
		return s, err
	}
	cmd := exec.CommandContext(ctx, "node", filepath.Join(j.Root, nodeFleetProgram))
	process.DieTogether(cmd)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
	waitForProfile := j.profileServer(ctx)
	out, err := cmd.Output()
	if err := errors.Join(err, waitForProfile()); err != nil {
		return s, fmt.Errorf("node: %w: %s", err, &stderr)
	}
	err = json.Unmarshal(out, &s)
	return s, err
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
