import assert from 'node:assert/strict'
import test from 'node:test'
import { ForwardPermits } from './forward-permits.ts'

test('only a transaction that lacks a permit counts as waiting, which makes portable checks yield', async () => {
  const permits = new ForwardPermits(3)
  const { signal } = new AbortController()
  const acquire = (method: string) => permits.acquire({ method }, 1, signal)
  const releaseCall = await acquire('eth_call')
  void acquire('eth_call')
  const releaseSend = await acquire('eth_sendRawTransaction')
  assert.equal(permits.hasWaitingTransactions, false)
  const waiting = acquire('eth_sendRawTransaction')
  assert.equal(permits.hasWaitingTransactions, true)
  releaseSend?.()
  await waiting
  assert.equal(permits.hasWaitingTransactions, false)
  releaseCall?.()
})
