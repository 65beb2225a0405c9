import assert from 'node:assert/strict'
import test from 'node:test'
import { type ByteStream, concatStreams } from './byte-stream.ts'

/** Creates a stream that yields these texts and then ends or fails. */
function streamOf(texts: readonly string[], breaks = false) {
  const left = [...texts]
  const seen = { cancelled: 0 }
  const stream: ByteStream = {
    next() {
      const text = left.shift()
      if (text === undefined && breaks) throw new Error('it broke off')
      return text === undefined ? undefined : [text]
    },
    cancel: () => void seen.cancelled++,
  }
  return { stream, seen }
}

test('concatStreams reads parts and streams in order', async () => {
  const row = concatStreams([['[', '1'], streamOf(['2', '3']).stream, [','], streamOf([]).stream, [']']])
  let text = ''
  for (let parts = await row.next(); parts !== undefined; parts = await row.next()) text += parts.join('')
  assert.equal(text, '[123,]')
})

test('concatStreams cancels only unfinished streams on cancellation or failure', async () => {
  for (const breaks of [false, true]) {
    const ended = streamOf([])
    const open = streamOf(['1'], breaks)
    const later = streamOf(['2'])
    const row = concatStreams([ended.stream, open.stream, later.stream])
    assert.deepEqual(await row.next(), ['1'])
    if (breaks) await assert.rejects(async () => row.next(), /broke off/)
    else row.cancel()
    const cancelled = [ended, open, later].map(({ seen }) => seen.cancelled)
    assert.deepEqual(cancelled, [0, breaks ? 0 : 1, 1])
  }
})
