/**
 * Contract test of the control store's `Control` interface, which both the Raft and the etcd client must
 * pass.
 */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import type { Change, Control, Put, ReadConsistency } from './control.ts'

const READS: readonly ReadConsistency[] = ['linearizable', 'lease', 'follower', { staleMs: 60_000 }, 'any']
const LONG_MS = 600_000

/**
 * Runs the contract as subtests of `t`.
 *
 * @param open returns a new client of the same, initially empty store
 */
export async function controlContract(t: TestContext, open: () => Control): Promise<void> {
  const one = open()
  const other = open()
  t.after(() => {
    one.close()
    other.close()
  })

  for (const [name, check] of Object.entries(CASES)) await t.test(name, () => check(one, other))
}

const CASES: Record<string, (one: Control, other: Control) => Promise<void>> = {
  async "get returns the client's own write at every consistency level, and deletes nothing"(one) {
    for (const [i, read] of READS.entries()) {
      const put = { key: 'own/ü 🐑', value: `\ufeff"\n\0${i}` }
      const revision = await done(one, put)
      assert.deepEqual(
        [await one.get(put.key, read), await one.get(put.key, read)],
        Array(2).fill({ ...put, revision }),
      )
    }
  },

  async 'a completed write is visible to other clients at once, and an empty value is not a deletion'(
    one,
    other,
  ) {
    for (const read of ['linearizable', 'lease', 'follower', { staleMs: 0 }] as const) {
      for (const value of ['', null]) {
        await done(one, { key: 'seen', value })
        assert.equal((await other.get('seen', read))?.value, value ?? undefined)
      }
    }
  },

  async 'list returns exactly the keys with the prefix, sorted, and a batch shares one revision'(one) {
    const revision = await done(one, ...['l/🐑', 'l/b', 'l', 'l0', 'l/'].map((key) => ({ key, value: key })))
    assert.deepEqual(
      (await one.list('l/')).items,
      ['l/', 'l/b', 'l/🐑'].map((key) => ({ key, value: key, revision })),
    )
  },

  async 'exactly one of many concurrent writes with the same guard succeeds'(one, other) {
    for (let round = 0; round < 2; round++) {
      const guards = [
        { key: 'cas', revision: (await one.get('cas'))?.revision ?? 0 },
        { key: 'never', revision: 0 },
      ]
      const putsOf = (i: number): Put[] => ['cas', `cas/${round}/${i}`].map((key) => ({ key, value: 'x' }))
      const all = await Promise.all(
        [one, other, one, other].map((client, i) => client.write(putsOf(i), guards)),
      )

      assert.deepEqual(all.map(({ kind }) => kind).sort(), ['conflict', 'conflict', 'conflict', 'done'])
      assert.equal((await one.list(`cas/${round}/`)).items.length, 1)
    }
  },

  async 'writes from one client take effect in call order'(one) {
    const revisions = await Promise.all(
      Array.from({ length: 80 }, (_, i) => done(one, { key: 'row', value: `${i}` })),
    )
    assert.deepEqual(
      revisions,
      [...new Set(revisions)].sort((a, b) => a - b),
    )
  },

  async "revoke deletes the lease's keys, except one that was rewritten without the lease"(one, other) {
    const { id: lease } = await one.grant(LONG_MS)
    await done(one, { key: 'held/a', value: '', lease }, { key: 'held/b', value: '', lease })
    await done(one, { key: 'held/b', value: 'free' })

    assert.equal(await other.renew(lease), true)
    await other.revoke(lease)
    await other.revoke(lease)
    assert.equal(await one.renew(lease), false)

    assert.deepEqual(
      await one.write([
        { key: 'held/c', value: '' },
        { key: 'held/d', value: '', lease },
      ]),
      { kind: 'noLease' },
    )
    assert.deepEqual(
      (await one.list('held/')).items.map(({ key }) => key),
      ['held/b'],
    )
  },

  async 'a lease expires unless renewed, and watch reports the deletion of its key'(one, other) {
    // Retry with a longer TTL if the lease ends before the write, which can happen on a slow machine.
    for (let requestedMs = 200; ; requestedMs *= 2) {
      const { id: lease, ttlMs } = await one.grant(requestedMs)
      assert.ok(ttlMs >= requestedMs)
      const written = await one.write([{ key: 'brief', value: 'x', lease }])
      if (written.kind === 'done')
        return assert.equal((await watched(other, 'brief', [written.revision, 1]))[0]?.value, null)
    }
  },

  async 'watch yields past and future changes under its prefix, once and in order'(one, other) {
    const before = await done(one, { key: 'w/a', value: '0' })
    const past = await done(
      one,
      { key: 'w/b', value: '1' },
      { key: 'w/a', value: null },
      { key: 'x', value: '' },
    )

    const watching = watched(other, 'w/', [before, 3])
    await done(one, { key: 'w/absent', value: null })
    const coming = await done(one, { key: 'w/b', value: '2' })

    assert.deepEqual(await watching, [
      { key: 'w/a', value: null, revision: past },
      { key: 'w/b', value: '1', revision: past },
      { key: 'w/b', value: '2', revision: coming },
    ])
  },

  async 'watch ends when its signal is aborted while waiting'(one) {
    const stop = new AbortController()
    const { revision } = await one.list('quiet')
    const next = one.watch('quiet', revision, stop.signal)[Symbol.asyncIterator]().next()

    await one.get('quiet')
    stop.abort()
    assert.equal((await next).done, true)
  },

  async 'write accepts the maximum size and rejects invalid input'(one) {
    const put = { key: 'bad', value: '' }
    const many = (length: number): Put[] =>
      Array.from({ length }, (_, i) => ({ key: `most/${i}`, value: '\0'.repeat(1_000) }))
    const bad = [{ key: '' }, { key: '\ud800' }, { value: 'x'.repeat(65_536) }, { lease: 'x' }].map(
      (part) => [{ ...put, ...part }],
    )

    for (const puts of [...bad, [put, put], many(65)])
      await assert.rejects(one.write(puts), { code: 'control/invalid' })
    await assert.rejects(one.grant(0), { code: 'control/invalid' })
    await assert.rejects(one.get(''), { code: 'control/invalid' })

    const guards = many(64).map(({ key }) => ({ key, revision: 0 }))
    const largest = await one.write(many(64), guards)
    assert.equal(largest.kind, 'done')
  },
}

/** Writes the puts, asserts that the write succeeded, and returns its revision. */
async function done(control: Control, ...puts: Put[]): Promise<number> {
  const written = await control.write(puts)
  assert.ok(written.kind === 'done')
  return written.revision
}

/** Watches `prefix` after revision `after`, until at least `count` changes have arrived. */
async function watched(
  control: Control,
  prefix: string,
  [after, count]: [number, number],
): Promise<Change[]> {
  const all: Change[] = []
  for await (const changes of control.watch(prefix, after, new AbortController().signal)) {
    all.push(...changes)
    if (all.length >= count) break
  }
  return all
}
