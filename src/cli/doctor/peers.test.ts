import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Transport } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import { checkPeer, suspectOwnNetwork } from './peers.ts'

test('doctor suspects its own network only if connections are reset twice, and passes no peer unseen', async () => {
  const statusAfter = async (...errors: string[]): Promise<string> => {
    const connect: Transport['connect'] = async (address) => {
      const cause = Object.assign(new Error(), { code: errors.shift() })
      throw new Fault('net/unreachable', 'failed', { address, stage: 'connect' }, { cause })
    }
    const deps = { file: { path: 'drover.yaml' }, secret: undefined, transport: { connect } as Transport }
    const finding = await checkPeer({ address: '127.0.0.1:8610' }, deps)
    return [finding, ...suspectOwnNetwork([finding, finding])]
      .map(({ status, topic }) => `${status} ${topic}`)
      .join()
  }
  const statuses = [statusAfter('ECONNRESET', 'ECONNREFUSED'), statusAfter('ECONNRESET', 'ECONNRESET')]
  assert.deepEqual(await Promise.all(statuses), ['unknown seed', 'unknown seed,limited network'])
})
