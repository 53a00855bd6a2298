package main

import (
	"sync"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
)

// Kubernetes' own API server and controllers supply validation, defaults, immutable fields and
// Pod Security admission. Each subtest has its own namespaces.
func TestExamplesApplyToARealControlPlane(t *testing.T) {
	t.Parallel()
	found := findTools(t)
	c := kube.Start(t, "namespace", "serviceaccount")
	runPods(t, c)
	for name, test := range map[string]func(*testing.T, tools, *kube.Cluster){
		"SingleNodeServesFromARetainedVolume":   testSingleNode,
		"PostgresMigratesBeforeEachRollout":     testPostgres,
		"CockroachInitializesBeforeMigrating":   testCockroachHA,
		"MultiRegionSharesKeysAcrossRegions":    testMultiRegion,
		"StateOfReleasedModulesIsNeverReplaced": testReleasedState,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, found, c)
		})
	}
}

// runPods stands in for the kubelet until the test ends: pods of Jobs succeed, and others become ready.
func runPods(t *testing.T, c *kube.Cluster) {
	t.Helper()
	var kubelet sync.WaitGroup
	t.Cleanup(kubelet.Wait)
	ctx := t.Context()
	kubelet.Go(func() {
		err := c.WatchPendingPods(ctx, func(p *kube.Pod) error {
			if p.Spec.RestartPolicy == "Always" {
				return c.SetStatus(ctx, "pods", p.Metadata, kube.ReadyStatus())
			}
			return c.SetStatus(ctx, "pods", p.Metadata, kube.Object{"phase": "Succeeded"})
		})
		if ctx.Err() == nil {
			t.Errorf("run pods: %v", err)
		}
	})
}
