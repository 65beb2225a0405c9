import assert from 'node:assert/strict'
import test from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { OpenLease } from '#cluster/feed/fork-choice/leases.ts'
import { createMasterConditions, createMasterMetrics } from '#master/metrics.ts'
import { createClientCareTracker } from '#master/status/client-care-status.ts'
import { NodeHead } from '#master/status/node-head.ts'
import { createReportedState } from '#master/testing/reported-state.ts'
import { Maintenance, type MaintenanceFeed } from './maintenance.ts'
import { handleMaintenanceRequest } from './maintenance-endpoint.ts'

/** Creates a master whose feed grants every lease. */
function master() {
  const deps = { log: silent, metrics: createMasterMetrics(createMeterRegistry()) }
  const conditions = createMasterConditions(deps)
  const reported = createReportedState(conditions)
  const parts = {
    options: { id: 'm1', clientId: 'c1' },
    deps: { ...deps, clock: createVirtualClock(), random: createPrng(1) },
    nodeHead: new NodeHead(),
    reported,
    conditions,
    clientCare: createClientCareTracker(silent),
    proofSource: () => undefined,
  }
  const open: OpenLease[] = []
  const lines: MaintenanceFeed = {
    leases: {
      open: () => open,
      rejectionReason: () => undefined,
      statuses: () => [],
    },
    async append(body) {
      assert.ok(body.kind === 'maintenanceLease')
      open[0] = { ...body, id: body.lease, holder: 'm1', position: 1 }
      maintenance.apply({ kind: 'granted', lease: open[0] })
      return true
    },
  }
  const maintenance = new Maintenance(parts)
  maintenance.setFeed(lines)
  const post = async (command: object) => {
    const { signal } = new AbortController()
    const request = { method: 'POST', target: '/maintenance', remote: '192.0.2.1', signal }
    const headers = { 'content-type': 'application/json' }
    const response = await handleMaintenanceRequest(
      { ...request, headers, body: utf8(JSON.stringify(command)) },
      maintenance,
    )
    return { status: response?.status, ...(JSON.parse(String(response?.body)) as { lease?: string }) }
  }
  const release = () => maintenance.apply({ kind: 'ended', lease: open.pop() as OpenLease, by: 'operator' })
  return { reported, post, release, open }
}

test('a lease requires another node', async () => {
  const { post, open } = master()
  await post({ action: 'begin', reason: 'a test', alarmAfterMs: 1_000 })
  assert.equal(open[0]?.others, 1)
})

test('ending a released lease does not end the next lease', async () => {
  const { reported, post, release } = master()
  const begin = { action: 'begin', reason: 'a test', alarmAfterMs: 1_000 }
  const first = await post(begin)
  release()
  const second = await post(begin)
  assert.deepEqual(
    [(await post({ action: 'end', lease: first.lease })).status, reported.maintaining],
    [409, true],
  )
  assert.deepEqual(
    [(await post({ action: 'end', lease: second.lease })).status, reported.maintaining],
    [200, false],
  )
  await post(begin)
  assert.equal((await post({ action: 'end' })).status, 200, 'without a lease id, the current lease ends')
})
