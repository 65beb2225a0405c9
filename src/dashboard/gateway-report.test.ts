import assert from 'node:assert/strict'
import test from 'node:test'
import type { GatewayReport } from './gateway-report.ts'
import { statusFromGateway } from './model/view-model.ts'

const AT_MS = 1_700_000_000_000

const replica = (id: string, more: Partial<GatewayReport['replicas'][number]> = {}) => ({
  address: `unix:/${id}`,
  id,
  phase: 'ready' as const,
  phaseSeconds: 60,
  lag: 0,
  routable: true,
  conditions: [],
  ...more,
})
const master = (id: string, more: Partial<GatewayReport['masters'][number]> = {}) => ({
  address: `unix:/${id}`,
  id,
  client: 'connected' as const,
  clientSeconds: 60,
  behind: 0,
  ...more,
})
const report = (more: Partial<GatewayReport> = {}): GatewayReport => ({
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
  replicas: [replica('r1'), replica('r2')],
  masters: [master('m1')],
  ...more,
})
const title = (status: GatewayReport): string => statusFromGateway(status, AT_MS).verdict.title

test('statusFromGateway computes a verdict from the gateway report alone', () => {
  assert.equal(title(report()), 'Healthy')
  assert.equal(title(report({ head: null })), 'Waiting for the first block')
  const unreachable = replica('r2', { phase: 'unreachable', routable: false, phaseSeconds: 30 })
  assert.equal(title(report({ replicas: [replica('r1'), unreachable] })), 'Replica r2 is down')
  assert.equal(title(report({ masters: [master('m1', { client: 'unlinked' })] })), 'Master is down')
  assert.equal(
    title(report({ masters: [master('m1', { client: 'unreachable' })] })),
    'Execution client is down',
  )
  const rejecting = master('m1', { conditions: ['master/block-rejected'] })
  assert.equal(title(report({ masters: [rejecting] })), 'Master stalled')
  assert.match(title(report({ masters: [rejecting, master('m2')] })), /^m1: a block .* was rejected$/)
  assert.equal(
    title(report({ conditions: ['gateway/head-behind'] })),
    'Served head is behind the execution client',
  )
  assert.equal(
    title(report({ replicas: [replica('r1', { conditions: ['head/stale'] })] })),
    'Served head is old',
  )
  const stalled = replica('r1', { conditions: ['chain/stalled'] })
  assert.equal(title(report({ replicas: [stalled] })), 'Chain stalled')
})

test('the verdict stays healthy while one execution client is connected', () => {
  const masters = [master('m1', { client: 'silent' }), master('m2')]
  assert.equal(title(report({ masters })), 'Healthy')
})

test('replica lag is relative to block time: 20 blocks count at 1 block/s, but not at 20 blocks/s', () => {
  const replicas = [replica('r1'), replica('r2', { lag: 20 })]
  const heads = (blockMs: number) => [
    { number: 7, hash: '0x7', ageMs: 10 },
    { number: 5, hash: '0x5', ageMs: 10 + 2 * blockMs },
  ]
  assert.equal(title(report({ replicas, heads: heads(1_000) })), 'Replica r2 is catching up')
  assert.equal(title(report({ replicas, heads: heads(50) })), 'Healthy')
})

test('a member state starts at the time that the gateway reports', () => {
  const [, , , r2] = statusFromGateway(
    report({ replicas: [replica('r1'), replica('r2', { phaseSeconds: 3 })] }),
    AT_MS,
  ).members
  assert.deepEqual([r2?.id, r2?.since], ['r2', AT_MS - 3_000])
})

test('a gateway that lacks masters or a part of the chain is not healthy', () => {
  assert.match(title(report({ masters: [], conditions: ['gateway/no-masters'] })), /has no masters/)
  assert.match(title(report({ conditions: ['gateway/part-missing'] })), /no replica stores/)
})
