import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { createMessageAssembler } from '#base/io/node/net/message-assembler.ts'
import { splitTextFrames } from './text-frames.ts'

function frame(first: number, text: string): Buffer {
  const { length } = text
  let lengths = [length]
  if (length >= 65_536) lengths = [127, 0, 0, 0, 0, 0, length >> 16, length >> 8, length]
  else if (length >= 126) lengths = [126, length >> 8, length]
  return Buffer.concat([Buffer.from([first, ...lengths]), Buffer.from(text)])
}
const PING = frame(0x89, 'there?')

test('messages arrive whole or in an overflow, and pings pass, however the frames are split', async () => {
  const fragments = fc.array(fc.constantFrom(0, 1, 125, 126, 65_535, 65_536), { maxLength: 3 })
  const property = fc.property(
    fc.array(fragments, { maxLength: 3 }),
    fc.constantFrom(7, 129, 1e6),
    (lengths, pieceBytes) => {
      const messages = lengths.map((each) => [1, ...each].map((length, i) => String(i).repeat(length)))
      const frames = messages.flatMap((texts) =>
        texts.map((text, i) => frame((i === 0 ? 1 : 0) | (i === texts.length - 1 ? 0x80 : 0), text)),
      )
      const bytes = Buffer.concat(frames.flatMap((one) => [one, PING]))
      const texts: string[] = []
      const others: Buffer[] = []
      const overflow = () => createMessageAssembler(Infinity, (text) => texts.push(`long ${text}`))
      const consume = splitTextFrames(
        createMessageAssembler(126, (text) => texts.push(text), overflow),
        (other) => others.push(other),
      )
      for (let at = 0; at < bytes.length; at += pieceBytes) consume(bytes.subarray(at, at + pieceBytes))
      assert.deepEqual(
        texts,
        messages.map((each) => each.join('')).map((text) => (text.length > 126 ? `long ${text}` : text)),
      )
      assert.deepEqual(Buffer.concat(others), Buffer.concat(frames.map(() => PING)))
    },
  )
  await fc.assert(property, { numRuns: 40 })
})

test('splitTextFrames rejects binary frames, and fragments out of order', () => {
  for (const firsts of [[0x82], [0x80], [0x01, 0x81]]) {
    const consume = splitTextFrames({ write() {}, end: assert.fail }, () => {})
    assert.throws(() => consume(Buffer.concat(firsts.map((first) => frame(first, 'a')))), {
      code: 'net/protocol',
    })
  }
})
