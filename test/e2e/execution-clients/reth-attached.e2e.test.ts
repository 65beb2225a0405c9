/**
 * `drover dev --client ipc:…` beside a reth on default flags. No read at `latest` may fail during reorgs. Responses to random requests must match an archive
 * geth's while blocks arrive, after a reorg, and after restarts, except as reth-deviations.ts lists.
 */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { isRight, summary } from '#test/differential/attached/command.ts'
import { createAttachedRunner } from '#test/differential/attached/run.ts'
import { RETH_DEVIATIONS } from '#test/differential/reth-deviations.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { needs, RETH } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { MOVES, RIG, servesTip } from './follow.ts'
import { Reader } from './reads.ts'
import { assertRefused, runDoctor } from './refusal.ts'
import { RETH_NEEDS, RETH_OR_STAND_IN, startRethRig } from './reth-rig.ts'

const REQUESTS = sized(100, 500)
const WAIT_MS = 120_000

test(`a cluster attached to ${RETH_OR_STAND_IN} responds like an archive geth`, {
  ...needs(...RETH_NEEDS),
  timeout: scaled(900_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const history = sized(20, 80)
  const rig = await startRethRig({ ...RIG, seed: 'reth', history })
  stack.defer(rig.stop)
  const cluster = await startAttached({
    client: `ipc:${rig.socket}`,
    more: ['--replicas', '1'],
    isRight: (url) => isRight(rig, url),
    firstResponseMsMax: WAIT_MS,
  })
  stack.defer(cluster.stop)
  const lines: string[] = []
  const runner = await createAttachedRunner({ rig, url: cluster.url, deviations: RETH_DEVIATIONS }, (line) =>
    lines.push(line),
  )
  const compare = async (part: TestContext): Promise<void> => {
    const startedMs = performance.now()
    const report = await runner.run({ requests: REQUESTS, seed: part.name })
    part.diagnostic(summary(report, REQUESTS, performance.now() - startedMs))
    assert.equal(report.different, 0, `${lines.splice(0).join('\n')}\n${cluster.process.log.slice(-3_000)}`)
    assert.ok(report.equal > 0.75 * REQUESTS, `only ${report.equal} responses are equal`)
  }

  await t.test('no read at latest fails during reorgs', async (part) => {
    const reader = new Reader(cluster.url, rig, () => true)
    const untilServed = () => waitFor('the head', WAIT_MS, () => servesTip(cluster.url, rig))
    await untilServed()
    for (const depth of MOVES) {
      await (depth === 0 ? rig.network.block() : rig.network.reorg(depth))
      await reader.readThrough(rig.waitForSync(), untilServed)
    }
    part.diagnostic(reader.assertCorrect().summary)
  })
  // The stand-in has no HTTP port, and profiles.e2e.test.ts covers that profile.
  if (RETH !== undefined)
    await t.test('its default HTTP port is refused at the start', async () => {
      const { http } = rig.client.node
      await assertRefused(http, await runDoctor(http), ['--rpc.eth-proof-window', '--http.api'])
    })
  rig.network.begin()
  await t.test('responses match while blocks arrive', compare)
  await t.test('responses match after a reorg of depth 3', async (part) => {
    await rig.network.reorg(3)
    await compare(part)
  })
  await t.test(
    'responses match after the node, the master and the replica restart',
    FULL_SIZE_ONLY,
    async (part) => {
      await Promise.all([rig.client.restart(), cluster.kill('m1'), cluster.kill('r1')])
      await compare(part)
    },
  )
})
