import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import type { ClusterStatus } from '#dashboard/contract.ts'
import { markIfStale, followDashboardStatus } from './remote-status.ts'

test('followDashboardStatus reassembles events that span chunks, and reconnects when the stream ends', async () => {
  let streams = 0
  const server = createServer((_, response) => {
    streams++
    response.write(`data: {"at":${streams}}\n\ndata: {"a`)
    setTimeout(() => response.end(`t":${streams + 10}}\n\n`), 20)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const controller = new AbortController()
  const seen: number[] = []
  const onStatus = ({ at }: ClusterStatus): void => {
    seen.push(at)
    if (seen.length === 4) controller.abort()
  }
  try {
    await followDashboardStatus(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, onStatus, {
      signal: controller.signal,
    })
    assert.deepEqual(seen, [1, 11, 2, 12])
  } finally {
    server.closeAllConnections()
    server.close()
  }
})

test('markIfStale replaces the verdict of a stale status', () => {
  const last = { verdict: { title: 'Healthy' } } as ClusterStatus
  assert.equal(markIfStale(last, 1_000).verdict.title, 'Healthy')
  const { title, effect } = markIfStale(last, 8_000).verdict
  assert.equal(
    `${title}. ${effect}`,
    'Disconnected from the dashboard server. The data below was last updated 8 s ago.',
  )
})
