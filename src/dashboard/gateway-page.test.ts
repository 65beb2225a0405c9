import assert from 'node:assert/strict'
import test from 'node:test'
import type { GatewayPage } from './gateway-page.ts'
import { documentOf } from './model/picture.ts'

const AT_MS = 1_700_000_000_000

const replica = (id: string, more: Partial<GatewayPage['replicas'][number]> = {}) => ({
  ...{ address: `unix:/${id}`, id, phase: 'ready' as const, phaseSeconds: 60, lag: 0 },
  ...{ routable: true, conditions: [], ...more },
})
const master = (id: string, more: Partial<GatewayPage['masters'][number]> = {}) => ({
  ...{ address: `unix:/${id}`, id, client: 'there' as const, clientSeconds: 60, behind: 0, ...more },
})
const page = (more: Partial<GatewayPage> = {}): GatewayPage => ({
  ...{
    upSeconds: 90,
    chainId: 1,
    head: { number: 7 },
    heads: [],
    safe: null,
    finalized: null,
    requestsPerSecond: 0,
    failedInLastMinute: 0,
    leader: null,
    conditions: [],
  },
  ...{ replicas: [replica('r1'), replica('r2')], masters: [master('m1')], ...more },
})
const title = (told: GatewayPage): string => documentOf(told, AT_MS).verdict.title

test('what a gateway tells is enough for a verdict', () => {
  assert.equal(title(page()), 'All is well')
  assert.equal(title(page({ head: null })), 'Waiting for the first block')
  const away = replica('r2', { phase: 'away', routable: false, phaseSeconds: 30 })
  assert.equal(title(page({ replicas: [replica('r1'), away] })), 'r2 is gone')
  assert.equal(title(page({ masters: [master('m1', { client: 'unlinked' })] })), 'The master is gone')
  assert.equal(title(page({ masters: [master('m1', { client: 'away' })] })), 'The execution client is gone')
  const refusing = master('m1', { conditions: ['master/block-refused'] })
  assert.equal(title(page({ masters: [refusing] })), 'The master takes no new block')
  assert.match(title(page({ masters: [refusing, master('m2')] })), /^m1: a block .* is refused$/)
  const stalled = replica('r1', { conditions: ['chain/stalled'] })
  assert.equal(title(page({ replicas: [stalled] })), 'The chain stands still')
})

test('one client that is there is enough', () => {
  const masters = [master('m1', { client: 'silent' }), master('m2')]
  assert.equal(title(page({ masters })), 'All is well')
})

test('a replica is late by the pace of its chain: 20 blocks are much at one a second, and little at 20', () => {
  const replicas = [replica('r1'), replica('r2', { lag: 20 })]
  const heads = (blockMs: number) => [
    { number: 7, hash: '0x7', ageMs: 10 },
    { number: 5, hash: '0x5', ageMs: 10 + 2 * blockMs },
  ]
  assert.equal(title(page({ replicas, heads: heads(1_000) })), 'r2 catches up')
  assert.equal(title(page({ replicas, heads: heads(50) })), 'All is well')
})

test('a state began when the gateway saw it begin', () => {
  const [, , , r2] = documentOf(
    page({ replicas: [replica('r1'), replica('r2', { phaseSeconds: 3 })] }),
    AT_MS,
  ).members
  assert.deepEqual([r2?.id, r2?.since], ['r2', AT_MS - 3_000])
})
