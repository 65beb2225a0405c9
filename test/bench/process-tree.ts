/** Measures a process together with those that it starts. Linux only. */
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { processUsage } from '#base/io/node/process/usage.ts'
import { childrenOf } from '#test/support/drover-process.ts'

/** Adds up a process and its descendants, including those that have exited. */
export function usageOfTree(pid: number): { readonly cpuSeconds: number; readonly memoryBytes: number } {
  const stat = tryReadText(`/proc/${pid}/stat`)
  if (stat === undefined) return { cpuSeconds: 0, memoryBytes: 0 }
  const [userTicks, systemTicks] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(13)
  const exited = { cpuSeconds: (Number(userTicks) + Number(systemTicks)) / 100, memoryBytes: 0 }
  const parts = [processUsage(pid) ?? [], childrenOf(pid).map((child) => usageOfTree(child.pid))].flat()
  return parts.reduce(
    (sum, part) => ({
      cpuSeconds: sum.cpuSeconds + part.cpuSeconds,
      memoryBytes: sum.memoryBytes + part.memoryBytes,
    }),
    exited,
  )
}
