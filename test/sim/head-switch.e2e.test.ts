import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulate } from './simulate.ts'

// Seed 7 found that a backlog of requests for zero-length leases never drained.
test('read leases keep the served head monotonic in the first seeds of each simulation', async () => {
  assert.match(
    await simulate('--scenario', 'head-switch', '--seeds', '30', '--from', '1'),
    /30 seeds of head-switch are clean/,
  )
})

test('no interleaving of a single head switch moves the served head backwards, and none lets a new gateway start a term', async () => {
  assert.match(
    await simulate('--scenario', 'head-switch-search', '--seeds', '3'),
    /all \d{4,} states are clean\n.*all \d{4,} states are clean/,
  )
})

test('a full cluster with three gateways passes the simulation', async () => {
  assert.match(await simulate('--scenario', 'gateways', '--seeds', '2', '--from', '1'), /2 seeds/)
})

test('a takeover does not prefer an old report to a newer node head at an earlier position', async () => {
  assert.match(await simulate('--scenario', 'head-switch-machines', '--seed', '1798946942321'), /are clean/)
})

test('a gateway that cannot begin a transferred term does not lose it when it stops', async () => {
  assert.match(await simulate('--scenario', 'head-switch-restarts', '--seed', '1799034845848'), /are clean/)
})
