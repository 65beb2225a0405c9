import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import type { ClusterStatus } from '#dashboard/contract.ts'
import { agedDocument, followDocument } from './remote-document.ts'

test('followDashboardStatus reassembles events that span chunks, and reconnects when the stream ends', async () => {
  let streams = 0
  const server = createServer((_, response) => {
    streams++
    response.write(`data: {"at":${streams}}\n\ndata: {"a`)
    setTimeout(() => response.end(`t":${streams + 10}}\n\n`), 20)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const leave = new AbortController()
  const seen: number[] = []
  const told = ({ at }: ClusterStatus): void => {
    seen.push(at)
    if (seen.length === 4) leave.abort()
  }
  try {
    await followDocument(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, told, {
      signal: leave.signal,
    })
    assert.deepEqual(seen, [1, 11, 2, 12])
  } finally {
    server.closeAllConnections()
    server.close()
  }
})

test('markIfStale replaces the verdict of a stale status', () => {
  const last = { verdict: { title: 'Healthy' } } as ClusterStatus
  assert.equal(agedDocument(last, 1_000).verdict.title, 'Healthy')
  const { title, effect } = agedDocument(last, 8_000).verdict
  assert.equal(
    `${title}. ${effect}`,
    'Disconnected from the dashboard server. The data below was last updated 8 s ago.',
  )
})
