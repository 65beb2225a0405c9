import assert from 'node:assert/strict'
import test from 'node:test'
import { bigintTo, concatBytes, fromHex } from '#base/lib/bytes.ts'
import { revertReason } from './revert.ts'

/** Solidity's Error(string). */
function revertData(text: Uint8Array): Uint8Array {
  return concatBytes(fromHex('0x08c379a0'), bigintTo(32n, 32), bigintTo(BigInt(text.length), 32), text)
}

test('a revert reason with invalid UTF-8 is decoded as in geth', () => {
  assert.equal(revertReason(revertData(fromHex('0x61e282'))), 'a\ufffd\ufffd')
  assert.equal(revertReason(revertData(fromHex('0x61e282ac'))), 'a€')
})
