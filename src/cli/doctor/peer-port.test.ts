import assert from 'node:assert/strict'
import test from 'node:test'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { checkPeerPort } from './peer-port.ts'

const ENODE =
  'enode://79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798483ada7726a3c4655da4fbfc0e1108a8fd17b448a68554199c47d08ffb10d4b8@127.0.0.1:1'

test('checkPeerPort does not advise stateSyncEnode if a replica has it', async () => {
  const client = { request: async () => ({ result: null }) } as unknown as ExecutionClient
  const deps = { url: 'ws://127.0.0.1:8546', profile: {} as ClientProfile, clock: createClock() }
  for (const [replica, expected] of [
    ['', 'limited'],
    [`replica: { stateSyncEnode: [${ENODE}] }`, 'ok'],
  ]) {
    const text = `cluster: main
chain: mainnet
secretFile: secret
machines: { a: { address: 127.0.0.1, roles: [master, replica, gateway] } }
feed: { embedded: a }
master: { client: geth.ipc }
${replica}`
    const file = parseClusterFile(text, { path: '/etc/drover/drover.yaml', environment: {} })
    const { status } = await checkPeerPort(client, { ...deps, file }, new AbortController().signal)
    assert.equal(status, expected)
  }
})
