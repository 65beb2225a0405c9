import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TaskOptions } from '#base/io/workers.ts'
import { DIFF_LIMITS } from './diff-states.ts'
import { type PeerHost, walkTries } from './walk-tries.ts'

/** Walks with comparisons that each receive most of the limit on bytes, and are each repeated as after a crash. */
function walkIn(steps: number): Promise<unknown> {
  const run = async (name: string, { subtrees }: { subtrees: unknown[] }, options?: TaskOptions) => {
    if (name === 'joinDiffs') return 'joined'

    const { snap } = (options ?? assert.fail()).host as PeerHost
    for (const share of [0, 0.7, 0, 0.7])
      await snap({ what: 'nodes', fields: new Uint8Array(), receivedBytes: share * DIFF_LIMITS.bytesMax })
    return { rest: --steps > 0 ? subtrees : [] }
  }

  const roots = { before: new Uint8Array(32), after: new Uint8Array(32).fill(1) }
  const host = { snap: async () => new Uint8Array(), progress() {} }
  return walkTries(roots, {
    workers: { count: () => 2, run } as never,
    host,
    signal: new AbortController().signal,
  })
}

test('walkTries limits the bytes of all comparisons together, but counts a repeated one once', async () => {
  assert.equal(await walkIn(1), 'joined')
  await assert.rejects(walkIn(2), { code: 'master/changes-too-large' })
})
