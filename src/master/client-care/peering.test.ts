import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import { PEER_CHECK_INTERVAL_MS, type PeeringParts, peerClients, advertisedEnode } from './peering.ts'

const KEY = 'ab'.repeat(64)
const options = { clientHost: '10.0.0.7' }

test('advertisedEnode replaces a loopback address with the host at which the master reaches the node', () => {
  for (const nowhere of ['127.0.0.1', '0.0.0.0', '[::]', '[::1]', 'localhost'])
    assert.equal(advertisedEnode(`enode://${KEY}@${nowhere}:30303`, options), `enode://${KEY}@10.0.0.7:30303`)
  assert.equal(
    advertisedEnode(`enode://${KEY}@127.0.0.1:30303?discport=0`, { clientHost: '[2001:db8::1]' }),
    `enode://${KEY}@[2001:db8::1]:30303?discport=0`,
  )
})

test('advertisedEnode keeps a routable address', () => {
  const enode = `enode://${KEY}@192.0.2.1:30303`
  assert.equal(advertisedEnode(enode, options), enode)
})

/** Starts a master whose node already has the peer `enodeAt(1)`. */
async function peered(scope: Scope) {
  const clock = createVirtualClock()
  const other = { master: 'other', enode: enodeAt(1), isConnected: false }
  const orders: string[] = []
  const request = async (method: string, [enode]: readonly string[]) => {
    if (method === 'admin_nodeInfo') return { result: { enode: `enode://${KEY}@192.0.2.9:30303` } }
    if (method === 'admin_peers') return { result: other.isConnected ? [{ enode: other.enode }] : [] }
    orders.push(`${method} ${enode}`)
    return { result: true }
  }
  const clients = () => new Map([[other.master, { id: 'other', enode: other.enode } as Heartbeat['client']]])
  const parts = {
    options: { clientId: 'own', peering: options },
    deps: { clock, log: silent, client: { request } },
    clientCare: { report() {} },
    clients,
    reported: { setEnode() {} },
  } as unknown as PeeringParts
  scope.spawn('peer the nodes', (signal) => peerClients(parts, signal))
  await clock.advance(0)
  assert.deepEqual(orders.splice(0), [`admin_addPeer ${enodeAt(1)}`])
  /** Returns the admin calls that the node receives at the next check. */
  return async (now: Partial<typeof other>): Promise<string[]> => {
    Object.assign(other, now)
    await clock.advance(PEER_CHECK_INTERVAL_MS)
    return orders.splice(0)
  }
}

function enodeAt(host: number, key = 'cd'): string {
  return `enode://${key.repeat(64)}@192.0.2.${host}:30303`
}

test('peerClients replaces a peer that reconnected from a new address only after that connection ends', async () => {
  await using scope = openScope('test')
  const ordersAfter = await peered(scope)
  assert.deepEqual(await ordersAfter({ enode: enodeAt(2), isConnected: true }), [])
  assert.deepEqual(await ordersAfter({ enode: enodeAt(2), isConnected: false }), [
    `admin_removePeer ${enodeAt(1)}`,
    `admin_addPeer ${enodeAt(2)}`,
  ])
})

test('peerClients immediately removes the old enode of a peer whose key changed', async () => {
  await using scope = openScope('test')
  const ordersAfter = await peered(scope)
  assert.deepEqual(await ordersAfter({ enode: enodeAt(1, 'ef'), isConnected: true }), [
    `admin_removePeer ${enodeAt(1)}`,
  ])
})

test("peerClients removes the node of a forgotten master, unless it is another master's now", async () => {
  await using scope = openScope('test')
  const ordersAfter = await peered(scope)
  assert.deepEqual(await ordersAfter({ master: 'renamed', isConnected: true }), [])
  assert.deepEqual(await ordersAfter({ master: 'new', enode: enodeAt(2, 'ef') }), [
    `admin_removePeer ${enodeAt(1)}`,
  ])
  assert.deepEqual(await ordersAfter({}), [])
})

test('peerClients does not remove a peer that it has not added', async () => {
  await using scope = openScope('test')
  const ordersAfter = await peered(scope)
  await ordersAfter({ enode: enodeAt(2, 'ef'), isConnected: true })
  assert.deepEqual(await ordersAfter({ enode: enodeAt(3, 'ee') }), [])
  assert.deepEqual(await ordersAfter({ master: 'new', enode: enodeAt(4, 'ff') }), [])
})
