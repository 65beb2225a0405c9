/**
 * Chaos scenario: a rolling upgrade from an earlier release to this one, process by process, on the same data
 * directories. Callers send requests throughout, and the consistency checker verifies the responses. Only the
 * restart of the gateway may fail a request.
 */
import { join, resolve } from 'node:path'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { CHANGING_ACCOUNT, openGethRig } from '#test/e2e/cluster/geth-rig.ts'
import type { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { integerFlag } from '#tools/flags.ts'
import { Clients } from '#test/consistency/clients.ts'
import { ROOT } from '#tools/release/bundle.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

export const scenario: ChaosScenario = {
  name: 'upgrade',
  summary: 'a rolling upgrade under load, from the release in the clone --from to this one',
  flags: ['from', 'clients'],
  checkFlags: parseFlags,
  missing: ({ from }) => (from === undefined ? 'it needs --from DIR' : needs('geth').skip),
  async run({ flags, log }) {
    const from = flags['from'] as string
    const earlier = (await import(join(resolve(from), 'test/support/cluster.ts'))) as {
      startCluster: typeof startCluster
    }
    await using ends = new AsyncDisposableStack()
    const rig = await openGethRig({ blockTimeMs: 1_000, masters: 2, replicas: 2 }, ends, earlier.startCluster)
    const { feed, gateway, masters, replicas } = rig.cluster
    await waitForNewBlocks(gateway.url, 2)
    const clients = new Clients({
      urls: [gateway.url],
      reference: rig.reference.http,
      account: CHANGING_ACCOUNT,
      clients: parseFlags({ flags }).clients,
    })
    const failures: string[] = []
    // In this order, each role runs against both releases of the other roles.
    const order = [replicas[0]?.process, masters[0], gateway.process, feed, masters[1], replicas[1]?.process]
    for (const one of order.filter((each) => each !== undefined)) {
      const before = clients.checker.counts.failed
      await one.stop()
      await one.from(ROOT).start()
      await waitForNewBlocks(gateway.url, 5)
      const failed = clients.checker.counts.failed - before
      log(`${one.args[0]} upgraded: ${failed} requests failed`)
      if (failed > 0 && one !== gateway.process) failures.push(`${one.args[0]}: ${clients.failure}`)
    }
    const { counts, violations } = await clients.stop()
    if (counts.answers === 0) failures.push('no request succeeded')
    return {
      verdict: `${counts.answers} responses`,
      violations: [...violations, ...failures],
      counts: { ...counts },
    }
  },
}

function parseFlags({ flags }: Pick<ChaosOptions, 'flags'>) {
  return {
    clients: integerFlag(flags, 'clients', 16),
  } as const
}
