import assert from 'node:assert/strict'
import test from 'node:test'
import { ERROR_SECTIONS } from '#base/lib/fault-codes.ts'
import { CONDITIONS } from '#base/telemetry/condition-table.ts'
import { checkHeadAge } from '#cli/doctor/head-age.ts'
import { PROBLEMS } from '#cluster/status/problems.ts'
import { RETRY_REASONS } from '#ethereum/rpc/server/retry-reasons.ts'
import { renderRunbooks } from './runbooks.ts'

const MAINNET = '0xd4e56740f876aef8c010b86a40d5f56745a118d0906a34e69aec8c0db1cb8fa3'

/** Lists the texts of a table. A function stands for the texts in its source. */
function textsIn(value: unknown): string[] {
  if (typeof value === 'object' && value !== null) return Object.values(value).flatMap(textsIn)
  return String(value).split('\n')
}

/** The texts that an operator gets whatever the chain and the node are. */
const TEXTS = textsIn([
  CONDITIONS,
  ERROR_SECTIONS,
  RETRY_REASONS,
  PROBLEMS,
  renderRunbooks(),
  checkHeadAge({ genesisHash: MAINNET, head: { number: 1, timestamp: 0 } }, Date.now()) ?? assert.fail(),
])

test('no remedy assumes that a node has a consensus client', () => {
  const assumes = (text: string): boolean =>
    /consensus client|beacon/i.test(text.replaceAll('any consensus client or rollup node', ''))
  assert.deepEqual(TEXTS.filter(assumes), [])
})

test('a remedy names geth only as an example, or for its file format', () => {
  const assumes = (text: string): boolean => /\bgeth\b/.test(text.replace(/such as geth|geth's format/g, ''))
  assert.deepEqual(TEXTS.filter(assumes), [])
})
