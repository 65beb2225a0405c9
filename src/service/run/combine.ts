/** Runs a machine's replica in its gateway's process, which then reads the store without a network hop. */
import type { Process } from '#service/cluster-file/processes.ts'

/** Moves each replica into the gateway of its machine, if there is one. */
export function combineRoles(processes: readonly Process[]): Process[] {
  const find = (role: Process['role'], { machine }: Process): Process | undefined =>
    processes.find((one) => one.role === role && one.machine === machine)

  return processes.flatMap((one) => {
    if (one.role === 'replica' && find('gateway', one)) return []
    const replica = one.role === 'gateway' ? find('replica', one) : undefined
    return replica === undefined ? one : { ...one, replica }
  })
}

/** Lists the members or the job that a process runs. */
export function partsOf(process: Process): Process[] {
  return process.replica === undefined ? [process] : [process, process.replica]
}
