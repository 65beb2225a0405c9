/**
 * The rig of several hosts: a cluster in three zones goes through partitions, packet loss, delay and the loss of hosts
 * (test/chaos/README.md#several-hosts).
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Context, type FaultTable, type Rig, servicesOf, type Stack } from '#test/chaos/chaos.ts'
import { injectViolations } from '#test/consistency/injected-violations.ts'
import { needs } from '#test/support/prerequisites.ts'
import { HostCluster } from './cluster.ts'
import { faultsOf } from './faults.ts'
import { type Layout, LAYOUTS } from './layout.ts'
import { missingForNetwork } from './network.ts'
import { Traffic } from './traffic.ts'
import { runTrial, waitUntilWell } from './trial.ts'

export function hostsTable(stack: Stack): FaultTable {
  return {
    name: `hosts-${stack}`,
    faults: faultsOf(LAYOUTS[stack], 0).map(({ name }) => name),
    minutes: 18,
    missing: () => missingForNetwork() ?? needs('geth', 'openssl', 'faketime', ...servicesOf(stack)).skip,
    start: (_, context) => startRig(LAYOUTS[stack], context),
  }
}

async function startRig(layout: Layout, { seed, dir, ends, log }: Context): Promise<Rig> {
  const cluster = await HostCluster.start(layout, dir, ends)
  const urls = new Map(cluster.gateways.map((host) => [host, cluster.url(host, 'gateway')]))
  const traffic = new Traffic(urls, cluster.chain)
  ends.defer(async () => void (await traffic.clients.stop()))
  ends.defer(() => traffic.stop())
  assert.ifError(await waitUntilWell(cluster, traffic))
  return {
    async inject(name) {
      const fault = faultsOf(layout, seed).find((each) => each.name === name) ?? assert.fail(name)
      if (fault.gatewayOptions !== undefined) {
        await cluster.reconfigure(fault.gatewayOptions)
        assert.ifError(await waitUntilWell(cluster, traffic))
      }
      const { violations, trial, summary } = await runTrial(fault, cluster, traffic)
      log(`${name}: ${summary}`)
      writeFileSync(join(dir, `${name}.json`), JSON.stringify(trial))
      return violations
    },
    async finish() {
      const { violations, counts } = await traffic.clients.stop()
      log(`the history has ${counts.answers} responses`)
      const missed = injectViolations(traffic.history).filter(({ isFound }) => !isFound)
      return [...violations, ...missed.map(({ name }) => `the history checker missed ${name}`)]
    },
  }
}
