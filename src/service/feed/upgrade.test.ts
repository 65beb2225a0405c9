import assert from 'node:assert/strict'
import test from 'node:test'
import { gatewayStatus } from '#gateway/testing/gateway-status.ts'
import type { GatewayStatus, MasterSummary, ReplicaSummary } from '#gateway/status/status.ts'
import { findUpgradeBlocker } from './upgrade.ts'

const replica = (id: string, recordVersion: number | null): ReplicaSummary => ({
  address: id,
  id,
  phase: 'ready',
  position: 9,
  head: 9,
  lag: 0,
  inFlight: 0,
  streams: 1,
  routable: true,
  feedFirst: 0,
  feedCoverSeconds: null,
  feedSilentSeconds: 0,
  conditions: [],
  recordVersion,
  phaseSeconds: 60,
  hasPartialState: false,
})
const master = (id: string, recordVersion: number | null): MasterSummary => ({
  address: id,
  id,
  client: 'connected',
  head: 9,
  behind: 0,
  inFlight: 0,
  recordVersion,
  clientSeconds: 60,
  conditions: [],
})
const status = (replicas: readonly ReplicaSummary[], masters: readonly MasterSummary[]): GatewayStatus =>
  gatewayStatus({ replicas, masters })

test('findUpgradeBlocker allows an upgrade only if all replicas and masters of all gateways support the new schema', () => {
  const upgraded = status([replica('r1', 2), replica('r2', 3)], [master('m1', 2)])
  assert.equal(findUpgradeBlocker(2, 'c', [upgraded]), undefined)
  assert.match(
    findUpgradeBlocker(3, 'c', [upgraded]) ?? '',
    /^r1 supports schemas up to 2,.* 3: upgrade it first/,
  )
  const other = status([replica('r3', 2)], [master('m2', 1)])
  assert.match(findUpgradeBlocker(2, 'c', [upgraded, other]) ?? '', /^m2 supports schemas up to 1,/)
})

test('findUpgradeBlocker rejects an unreachable member, a missing --gateway and a gateway of another cluster', () => {
  assert.match(findUpgradeBlocker(2, 'c', [status([replica('r1', null)], [])]) ?? '', /^r1 is unreachable/)
  assert.match(findUpgradeBlocker(2, 'c', [status([], [master('m1', null)])]) ?? '', /^m1 is unreachable/)
  assert.match(findUpgradeBlocker(2, 'c', []) ?? '', /--gateway/)
  assert.match(findUpgradeBlocker(2, 'd', [status([replica('r1', 2)], [])]) ?? '', /serves cluster c/)
})

test('findUpgradeBlocker rejects a gateway of release 0.4.0, which reports no version', () => {
  const { recordVersion: _, ...old } = status([replica('r1', 3)], [master('m1', 3)])
  assert.match(findUpgradeBlocker(3, 'c', [old]) ?? '', /the gateway gateway runs an earlier release/)
})
