/**
 * Performs two rolling upgrades of a cluster, in different orders. The later releases are copies of the
 * source with raised format versions. Callers must see nothing worse than plain restarts.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { type Record as RecordMessage, RecordSchema } from '#cluster/feed/codec/gen/drover/feed/v1/feed_pb.js'
import { fromBinary } from '#cluster/feed/codec/protobuf.ts'
import { RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitForNewBlocks } from './assertions.ts'
import { makeLaterRelease } from './later-release.ts'
import { withFeed } from './published.ts'
import { openRig } from './rig.ts'

const WAIT_MS = 30_000
const POLL_EVERY_MS = 100
/** The schema version of a feed that this release created. */
const SCHEMA = RECORD_VERSIONS_WRITTEN.to

/** Polls the head, and the nonce of an account that sends transactions continuously. Neither may decrease. */
class Client {
  answers = 0
  /** True while the gateway itself starts, when a request may find no listener or no replica. */
  isGatewayDown = true
  readonly violations: string[] = []
  readonly #url: string
  #running = true
  readonly #done: Promise<unknown>

  constructor(url: string) {
    this.#url = url
    this.#done = Promise.all([
      this.#poll('eth_blockNumber', []),
      this.#poll('eth_getTransactionCount', [DEV_ACCOUNTS[0], 'latest']),
    ])
  }
  async stop(): Promise<void> {
    this.#running = false
    await this.#done
  }
  async #poll(method: string, params: readonly unknown[]): Promise<void> {
    let highest = 0
    while (this.#running) {
      await sleep(POLL_EVERY_MS)
      const wasDown = this.isGatewayDown
      const { result, error } = await rpcCall(
        this.#url,
        method,
        params,
        AbortSignal.timeout(scaled(WAIT_MS)),
      ).catch((error: Error) => ({ result: undefined, error: { message: String(error.cause ?? error) } }))
      if (typeof result === 'string') {
        this.answers++
        if (Number(result) < highest) this.violations.push(`${method}: ${Number(result)} after ${highest}`)
        highest = Math.max(highest, Number(result))
      } else if (!wasDown && !this.isGatewayDown) this.violations.push(`${method}: ${error?.message}`)
    }
  }
}

test('a cluster keeps serving through rolling upgrades', {
  ...needs('anvil'),
  timeout: scaled(400_000), // a busy machine takes minutes for all the starts
}, async (t) => {
  const rig = await openRig({
    blockTimeMs: 500,
    masters: 2,
    replicas: 2,
    replicaOptions: ['--compute-threads', '0'],
  })
  const { cluster } = rig
  const { feed, gateway, masters } = cluster
  const replicas = cluster.replicas.map(({ process }) => process)
  const client = new Client(gateway.url)
  // The later releases have new paths in each run, so their code would pile up in the shared cache.
  process.env['NODE_COMPILE_CACHE'] = join(rig.dir, 'compiled')

  const replace = async (replaced: readonly DroverProcess[], release: string): Promise<void> => {
    for (const one of replaced) {
      client.isGatewayDown = one === gateway.process
      await one.stop()
      await one.from(release).start()
      await untilLinked(gateway.url, WAIT_MS)
      client.isGatewayDown = false
      await waitForNewBlocks(gateway.url, 1)
    }
  }
  try {
    await untilLinked(gateway.url, WAIT_MS)
    client.isGatewayDown = false
    const next = await makeLaterRelease(join(rig.dir, 'next'), 1)
    const afterNext = await makeLaterRelease(join(rig.dir, 'after-next'), 2)
    const onFeedAddress = ['--feed', cluster.feedAddress]
    const raise = ['feed', 'upgrade', ...onFeedAddress, '--gateway', gateway.url]

    await t.test('a release two versions ahead is rejected with a version error', async () => {
      const { code, output } = await DroverProcess.runFrom(afterNext, 'feed', 'inspect', ...onFeedAddress)
      assert.notEqual(code, 0)
      assert.match(output, /version \d+, but the server supports \d+: upgrade the older one/)
    })
    await t.test(
      'an upgrade to the next release works with the gateway first and the feed host last',
      async () => {
        await replace([gateway.process, ...replicas], next)
        const { code, output } = await DroverProcess.runFrom(next, ...raise)
        assert.notEqual(code, 0)
        assert.match(output, /m1 supports schemas up to \d+, but the new schema is \d+: upgrade it first/)
        await replace([...masters, feed], next)
      },
    )
    await t.test('a master that cannot write the schema of the feed does not start', async () => {
      const master = cluster.master
      await master.stop()
      await master
        .from(afterNext)
        .start()
        .catch(() => {}) // it may exit before it is ready
      assert.notEqual(await master.waitForExit(), 0)
      await master.waitForLog(/run "drover feed upgrade" with the previous release/)
      await master.from(next).start()
      await untilLinked(gateway.url, WAIT_MS)
    })
    await t.test('masters write the old schema until an operator upgrades the feed', async () => {
      const before = await recordsOf(cluster, 0)
      assert.deepEqual([...new Set(before.map(({ schema }) => schema))], [SCHEMA])
      const { code, output } = await DroverProcess.runFrom(next, ...raise)
      assert.equal(code, 0, output)
      await waitFor('records of both masters in the new schema', WAIT_MS, async () => {
        const raised = (await recordsOf(cluster, before.length)).filter(({ schema }) => schema === SCHEMA + 1)
        const writers = new Set(raised.map(({ producer }) => producer))
        return writers.has('m1') && writers.has('m2') ? true : undefined
      })
    })
    await t.test('a second upgrade works with the feed host first and the gateway last', FULL_SIZE_ONLY, () =>
      replace([feed, ...masters, ...replicas, gateway.process], afterNext),
    )
    await t.test('callers noticed nothing but the restarts of the gateway', async () => {
      await client.stop()
      assert.deepEqual(client.violations, [])
      assert.ok(client.answers > 200, `${client.answers} responses`)
    })
  } finally {
    await client.stop()
    await rig.close()
  }
})

/** Decodes the feed's records without checking the schema, because this release rejects later ones. */
function recordsOf(cluster: Cluster, from: number): Promise<RecordMessage[]> {
  return withFeed(cluster, async (log) => {
    const { next } = await log.bounds()
    const records: RecordMessage[] = []
    while (from + records.length < next)
      for (const { bytes } of await log.read(from + records.length, { maxBytes: 1e6 }))
        records.push(fromBinary(RecordSchema, bytes))
    return records
  })
}
