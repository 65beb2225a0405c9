/** Creates a memory cgroup, v1 or v2, depending on the machine. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf } from '#base/lib/fault.ts'

export interface MemoryCgroup {
  /** Path of `cgroup.procs`. A process joins the cgroup by writing its PID to this file. */
  readonly procs: string
  /** Returns the number of processes in the cgroup that were OOM-killed. */
  kills(): number
  peakBytes(): number
  remove(): void
}

const V1 = '/sys/fs/cgroup/memory'
const V2 = '/sys/fs/cgroup'

/** Returns why this machine cannot create memory cgroups, or undefined if it can. */
export function cgroupsMissing(): string | undefined {
  try {
    openMemoryCgroup('probe', 64 * 1024 * 1024).remove()
    return undefined
  } catch (error) {
    return `cannot create a memory cgroup: ${messageOf(error)}`
  }
}

export function openMemoryCgroup(name: string, bytes: number): MemoryCgroup {
  const isV2 = existsSync(join(V2, 'cgroup.controllers'))
  const dir = join(isV2 ? V2 : V1, `drover-chaos-${process.pid}-${name}`)
  if (isV2 && !readFileSync(join(V2, 'cgroup.subtree_control'), 'utf8').includes('memory'))
    writeFileSync(join(V2, 'cgroup.subtree_control'), '+memory')
  mkdirSync(dir)
  writeFileSync(join(dir, isV2 ? 'memory.max' : 'memory.limit_in_bytes'), String(bytes))
  const swap = join(dir, isV2 ? 'memory.swap.max' : 'memory.memsw.limit_in_bytes')
  if (existsSync(swap)) writeFileSync(swap, isV2 ? '0' : String(bytes))
  return {
    procs: join(dir, 'cgroup.procs'),
    kills() {
      const text = readFileSync(join(dir, isV2 ? 'memory.events' : 'memory.oom_control'), 'utf8')
      return Number(/^oom_kill (\d+)$/m.exec(text)?.[1] ?? 0)
    },
    peakBytes: () =>
      Number(readFileSync(join(dir, isV2 ? 'memory.peak' : 'memory.max_usage_in_bytes'), 'utf8')),
    remove: () => rmdirSync(dir),
  }
}
