import assert from 'node:assert/strict'
import test from 'node:test'
import { noMemberFault } from './collect.ts'

test('noMemberFault tells DNS, dropped packets and a rejection apart', async () => {
  const explain = async (error: string, addresses: string[]): Promise<string> => {
    const unheard = [{ address: 'seed:1', failures: [{ from: null, error }] }]
    return (await noMemberFault(['seed:1'], { reports: [], unheard }, async () => addresses)).message
  }
  assert.match(await explain('no response in time', []), /^DNS does not resolve seed(?!.*secret)/)
  assert.match(
    await explain('no response in time', ['10.0.0.1']),
    /^no member responded(?!.*secret).*firewall/,
  )
  assert.match(await explain('connection closed', ['10.0.0.1']), /^no member responded.*secret/)
})
