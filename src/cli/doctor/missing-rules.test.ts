import assert from 'node:assert/strict'
import test from 'node:test'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { Fault } from '#base/lib/fault.ts'
import { describeMissingRules } from './missing-rules.ts'

test('describeMissingRules advises --chain FILE only if the chain may have a rule set', async () => {
  const client = { request: () => Promise.reject(new Fault('master/client-lost', 'HTTP status 403')) }
  const remedyFor = async (keys: object) => {
    const config = parseChainConfig({ chainId: 7, ...keys })
    const verdict = {
      source: 'node config',
      confirmedBy: 'nothing',
      rejected: [],
      missingAtClient: [],
    } as const
    return (await describeMissingRules(client, { ...verdict, config })).remedy
  }
  for (const key of ['parlia', 'arbitrum', 'clique', 'aura', 'qbft', 'scroll'])
    assert.equal(await remedyFor({ [key]: {} }), undefined, key)
  for (const keys of [{}, { noRules: 'no config is reported' }])
    assert.match((await remedyFor(keys)) ?? '', /--chain FILE/)
})
