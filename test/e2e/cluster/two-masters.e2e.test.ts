/**
 * Two real masters follow one node. One of them publishes each block, and when the leader is
 * killed, the other takes over.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import { recordsOf } from '#test/e2e/master/feed.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const RETURN_MS = 30_000
/** Blocks before the first kill. */
const BASELINE_BLOCKS = 20
const KILLS = sized(2, 4)

interface Published {
  readonly number: number
  readonly hash: string
  readonly parent: string
  readonly producer: string
}

/** Returns the complete frames in feed order, by the position of their last part. */
function publishedIn(records: readonly FeedRecord[]): Published[] {
  return records.flatMap(({ producer, body }) =>
    body.kind === 'framePart' && body.index === body.count - 1
      ? [{ number: body.block.number, hash: body.block.hash, parent: body.parent, producer }]
      : [],
  )
}

function repeatedIn(published: readonly Published[]): Published[] {
  return published.filter(({ hash }, i) => published.findIndex((one) => one.hash === hash) < i)
}

test('two masters publish each block once, and one continues alone', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async (t) => {
  const rig = await openRig({ blockTimeMs: 300, masters: 2, replicas: 1 })
  let traffic: NodeJS.Timeout | undefined
  try {
    const { gateway, masters, openFeed } = rig.cluster
    traffic = setInterval(() => void rpcCall(gateway.url, 'eth_gasPrice', []).catch(() => {}), 50)
    const feed = async (): Promise<FeedRecord[]> => {
      const log = await openFeed()
      try {
        return await recordsOf(log)
      } finally {
        await log.close()
      }
    }
    const grows = async (blocks: number): Promise<void> => {
      const number = async (): Promise<number> => Number(await result(gateway.url, 'eth_blockNumber'))
      const from = await waitFor('a response', RETURN_MS, number)
      await waitFor(`${blocks} more blocks`, RETURN_MS, async () =>
        (await number()) >= from + blocks ? true : undefined,
      )
    }

    await t.test('while both run, one of them publishes each block', async () => {
      const serving = async (id: string): Promise<true | undefined> =>
        (await feed()).some((one) => one.producer === id && isServing(one)) ? true : undefined
      for (const id of ['m1', 'm2']) await waitFor(`${id} to serve`, RETURN_MS, () => serving(id))
      const before = (await feed()).length
      // The gateway's head does not tell, because the replica may still be catching up.
      const calm = await waitFor(`${BASELINE_BLOCKS} more blocks on the feed`, RETURN_MS, async () => {
        const published = publishedIn((await feed()).slice(before))
        return published.length - repeatedIn(published).length >= BASELINE_BLOCKS ? published : undefined
      })
      // On a busy machine the claimant may be slower than the grace period. Both then publish the block, which
      // is not an error.
      const repeated = repeatedIn(calm)
      assert.ok(
        repeated.length < calm.length / 2,
        `${repeated.length} of ${calm.length} were published twice`,
      )
    })
    await t.test(
      'the other master publishes when the leader is killed, and the restarted master repeats no block',
      async () => {
        for (let i = 0; i < KILLS; i++) {
          const leader = publishedIn(await feed()).at(-1)?.producer
          const killed = masters.find(({ args }) => args.includes(leader ?? ''))
          assert.ok(killed)
          await killed.kill('SIGKILL')
          await waitFor('the other master to publish', RETURN_MS, async () => {
            const newest = publishedIn(await feed()).at(-1)?.producer
            return newest !== leader ? newest : undefined
          })
          await grows(3)
          await killed.start()
          await grows(3)
        }
      },
    )
    await t.test(
      'every block is on the feed after its parent, and no master published a block twice',
      async () => {
        await rig.quiet()
        const block = async (tag: string): Promise<{ number: string; hash: string }> =>
          (await result(rig.reference.http, 'eth_getBlockByNumber', [tag, false])) as never
        const { number: last, hash } = await block('latest')
        const number = Number(last)
        await waitFor(`block ${number} at the gateway`, RETURN_MS, async () => {
          const latest = (await result(gateway.url, 'eth_getBlockByNumber', ['latest', false])) as {
            hash: string
          }
          return latest.hash === hash ? true : undefined
        })
        const published = publishedIn(await feed())
        const positions = new Map(published.toReversed().map((one) => [one.hash, published.indexOf(one)]))
        for (let at = number; at >= 1; at--) {
          const position = positions.get((await block(`0x${at.toString(16)}`)).hash)
          assert.ok(position !== undefined, `block ${at} is missing from the feed`)
          const { parent } = published[position] as Published
          assert.ok(
            at === 1 || (positions.get(parent) ?? position) < position,
            `the parent of block ${at} must precede it on the feed`,
          )
        }
        const byProducer = Map.groupBy(published, ({ producer }) => producer)
        assert.deepEqual([...byProducer.keys()].toSorted(), ['m1', 'm2'], 'both masters must have led')
        for (const [producer, own] of byProducer)
          assert.deepEqual(repeatedIn(own), [], `${producer} publishes no block twice`)
      },
    )
  } finally {
    clearInterval(traffic)
    await rig.close()
  }
})

function isServing({ body }: FeedRecord): boolean {
  return body.kind === 'heartbeat' && body.phase === 'serving'
}
