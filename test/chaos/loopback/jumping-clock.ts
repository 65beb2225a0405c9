/**
 * Preload script (`--import`) that simulates wall-clock jumps: it offsets `Date` by the milliseconds in a
 * file. The monotonic clock, which Drover uses to measure time, is unchanged, because no system lets it jump.
 */
import { readFileSync } from 'node:fs'

const file = process.env['CHAOS_CLOCK_FILE']
const POLL_MS = 50

if (file !== undefined) {
  const RealDate = Date
  let offsetMs = 0
  let lookedMs = Number.NEGATIVE_INFINITY
  const now = (): number => {
    if (performance.now() - lookedMs > POLL_MS) {
      lookedMs = performance.now()
      const next = Number(readFileSync(file, 'utf8') || 0)
      if (next !== offsetMs) process.stderr.write(`the wall clock jumped by ${next - offsetMs} ms\n`)
      offsetMs = next
    }
    return RealDate.now() + offsetMs
  }
  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args, type) =>
      Reflect.construct(target, args.length === 0 ? [now()] : args, type) as Date,
    get: (target, name, receiver) => (name === 'now' ? now : Reflect.get(target, name, receiver)) as unknown,
  })
  setInterval(() => Date.now(), POLL_MS).unref()
}
