import assert from 'node:assert/strict'
import test from 'node:test'
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import { spanNameOf } from './traced.ts'

test('spanNameOf finds the method even if the body is truncated mid-character or is not UTF-8', () => {
  const start = '{"method":"eth_call","id":"'
  for (const rest of [utf8('é'.repeat(3_000)), utf8(`x${'é'.repeat(3_000)}`), Uint8Array.of(0xff)])
    assert.equal(spanNameOf(concatBytes(utf8(start), rest)), 'eth_call')
})
