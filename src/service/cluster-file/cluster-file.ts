/**
 * The cluster file: one YAML file that describes all machines of a cluster (docs/reference/cluster-file.md).
 *
 * It is read in four steps. `document.ts` checks each key and value, `topology.ts` finds the machines, the
 * feed and the control store, `processes.ts` derives the options of every process, and `conflicts.ts` checks
 * those options against each other. Every command checks the whole file, so a mistake that concerns one
 * machine is reported on all of them.
 */
import { resolve } from 'node:path'
import type { Environment } from '#service/options/parse.ts'
import { readTextFile } from '#base/io/node/disk/text-file.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { checkConflicts } from './conflicts.ts'
import { readDocument, type Report } from './document.ts'
import { type Process, processesOf } from './processes.ts'
import { type Host, readTopology, type Topology, warningsOf } from './topology.ts'

const MISTAKES_SHOWN_MAX = 20

export interface ClusterFile extends Topology {
  readonly text: string
  readonly machines: readonly Machine[]
  /**
   * The weaknesses of this topology, such as single points of failure, for `init`, `run` and `doctor` to
   * print.
   */
  readonly warnings: readonly string[]
}

export interface Machine extends Host {
  readonly name: string
  readonly address: string
  /** The machine's processes, in the order in which they stop. */
  readonly processes: readonly Process[]
}

/** Reads and checks a cluster file. @throws Fault options/config-file with every mistake, as `FILE:LINE: …` */
export function readClusterFile(path: string, environment: Environment = process.env): ClusterFile {
  let text: string
  try {
    text = readTextFile(path)
  } catch (cause) {
    const advice = (cause as NodeJS.ErrnoException).code === 'ENOENT' ? '; drover init writes one' : ''
    throw new Fault('options/config-file', `cannot read cluster file ${path}: ${messageOf(cause)}${advice}`)
  }
  return parseClusterFile(text, { path, environment })
}

/**
 * Parses and checks the text of a cluster file. Relative paths in it are resolved against the directory of
 * `path`.
 *
 * @throws Fault options/config-file
 */
export function parseClusterFile(
  text: string,
  where: { readonly path: string; readonly environment: Environment },
): ClusterFile {
  const mistakes = new Set<string>()
  const report: Report = (source, message) => {
    mistakes.add(`${source}: ${message}`)
  }

  // Stop after a step that has found mistakes, because the next step would only report their consequences.
  const valid = <T>(result: T | undefined): T => {
    if (result === undefined || mistakes.size > 0) throw mistakesFault([...mistakes])
    return result
  }

  const document = valid(readDocument(text, where, report))
  const topology = valid(readTopology(document, { ...where, path: resolve(where.path) }, report))

  // A file that lists no machines has one placeholder host, without a name or an address. Skip it.
  const machines: Machine[] = []
  for (const { name, address, ...rest } of topology.hosts) {
    if (name === undefined || address === undefined) continue
    const host = { ...rest, name, address }
    machines.push({ ...host, processes: processesOf(topology, host) })
  }

  checkConflicts(topology, report)
  return valid({ ...topology, text, machines, warnings: warningsOf(topology) })
}

/** Combines mistakes of the form `FILE:LINE: …` into one error, in the order of their lines. */
export function mistakesFault(mistakes: readonly string[]): Fault {
  const sorted = mistakes.toSorted(new Intl.Collator('en', { numeric: true }).compare)
  const lines = sorted.slice(0, MISTAKES_SHOWN_MAX)
  if (sorted.length > lines.length) lines.push(`and ${sorted.length - lines.length} more`)
  if (sorted.length > 1) lines.unshift(`the cluster file has ${sorted.length} mistakes:`)
  return new Fault('options/config-file', lines.join('\n'))
}
