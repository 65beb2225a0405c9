/**
 * Benchmark: growth of a control store member's journal, snapshot and memory over 300,000 writes, and the
 * time that they take. One run writes a single key, another 30,000 keys in turn. `--plot FILE` saves the
 * curves as SVG.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { VALUE } from './control-load.ts'
import { type RigMember, startControlRig } from '#test/e2e/control/rig.ts'
import type { Bench, BenchRow } from './bench.ts'

const SAMPLES = 60
const CONCURRENT_WRITES = 50
/** They nearly fill the store. */
const KEYS = 30_000
const CASES = { 'one key': () => 'key', '30,000 keys': (i: number) => `key-${i % KEYS}` }
const valueOf = (count: number): string => `${count}`.padEnd(VALUE.length, 'v')
const PANELS = {
  journalMb: 'journal on disk, MB',
  snapshotMb: 'snapshot on disk, MB',
  liveMb: 'live data, MB',
  memoryMb: 'memory of the process, MB',
  seconds: 'time since the first write, s',
  slowestMs: 'slowest write, ms',
}
const COLOURS = ['#0072b2', '#d55e00']

type Sample = Record<keyof typeof PANELS, number>

export const bench: Bench = {
  name: 'control-growth',
  summary: 'journal, snapshots and memory of the control store over many writes',
  flags: ['plot'],
  async run({ quick, flags }) {
    const writes = quick ? 30_000 : 300_000
    const rows: BenchRow[] = []
    const series: Sample[][] = []
    for (const [what, keyOf] of Object.entries(CASES)) {
      const { samples, restartMs } = await grow(writes, keyOf)
      const highest = Object.keys(PANELS).map((name) => [
        name,
        Math.max(...samples.map((sample) => sample[name as keyof Sample])),
      ])
      rows.push({ what, server: 'drover', ...Object.fromEntries(highest), restartMs })
      series.push(samples)
    }
    if (flags['plot'] !== undefined) writeFileSync(flags['plot'], plot(series, writes))
    return { rows }
  },
}

async function grow(
  writes: number,
  keyOf: (i: number) => string,
): Promise<{ samples: Sample[]; restartMs: number }> {
  await using rig = await startControlRig('drover', { count: 1 })
  const [member, control] = [await rig.leader(), rig.client()]
  const samples: Sample[] = []
  await control.write([])
  for (let i = 0, startedMs = performance.now(); samples.length <= SAMPLES; ) {
    let slowestMs = 0
    while (i < (samples.length * writes) / SAMPLES) {
      const sentMs = performance.now()
      await Promise.all(
        Array.from({ length: CONCURRENT_WRITES }, () =>
          control.write([{ key: keyOf(i++), value: valueOf(i) }]),
        ),
      )
      slowestMs = Math.max(slowestMs, performance.now() - sentMs)
    }
    samples.push({ ...(await sizesOf(member)), seconds: (performance.now() - startedMs) / 1_000, slowestMs })
  }
  await member.process.kill('SIGKILL')
  const killedMs = performance.now()
  await member.process.start()
  if ((await control.get(keyOf(writes - 1)))?.value !== valueOf(writes))
    throw new Error('the last write was lost in the restart')
  control.close()
  return { samples, restartMs: performance.now() - killedMs }
}

async function sizesOf({ port, process }: RigMember): Promise<Omit<Sample, 'seconds' | 'slowestMs'>> {
  const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text()
  const size = (part: string): number =>
    Number(new RegExp(`component="${part}"} (\\d+)`).exec(metrics)?.[1]) / 1e6
  const kibibytes = Number(/RssAnon:\s*(\d+)/.exec(readFileSync(`/proc/${process.pid}/status`, 'utf8'))?.[1])
  return {
    journalMb: size('journal'),
    snapshotMb: size('snapshot'),
    liveMb: size('live'),
    memoryMb: (kibibytes * 1_024) / 1e6,
  }
}

function plot(series: readonly Sample[][], writes: number): string {
  const panels = Object.entries(PANELS).flatMap(([name, title], n) => {
    const lines = series.map((samples) => samples.map((sample) => sample[name as keyof Sample]))
    const top = Math.ceil(Math.max(1, ...lines.flat()))
    const points = (values: number[]): string =>
      values.map((value, i) => `${(240 * i) / SAMPLES},${Math.round(120 - (120 * value) / top)}`).join(' ')
    return [
      `<g transform="translate(${40 + 295 * (n % 3)} ${65 + 185 * Math.floor(n / 3)})"><text y="-12" font-weight="bold">${title}</text>`,
      `<path d="M0 0V120H240" fill="none" stroke="#999"/><g text-anchor="end"><text x="-5" y="8">${top}</text>`,
      `<text x="-5" y="124">0</text><text x="240" y="137">${writes.toLocaleString('en')} writes</text></g>`,
      ...lines.map(
        (values, i) =>
          `<polyline fill="none" stroke="${COLOURS[i]}" stroke-width="2" points="${points(values)}"/>`,
      ),
      '</g>',
    ]
  })
  const legend = Object.keys(CASES).map(
    (name, i) => `<text x="${40 + 100 * i}" y="22" fill="${COLOURS[i]}">— ${name}</text>`,
  )
  const head =
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 890 400" font-family="sans-serif" font-size="13">'
  return [head, '<rect width="890" height="400" fill="white"/>', ...legend, ...panels, '</svg>\n'].join('\n')
}
