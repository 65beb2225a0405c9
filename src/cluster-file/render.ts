/** What `drover init` and `drover dev` share to write a cluster file. */
import { Document } from 'yaml'
import { Fault } from '#lib/fault.ts'
import type { Environment } from '#options/parse.ts'
import { type ClusterFile, parseClusterFile } from './cluster-file.ts'

/** Renders a value on one line, in quotes only where YAML needs them. */
export function inline(value: unknown): string {
  const asText = (_: unknown, one: unknown) => (typeof one === 'number' ? String(one) : one)
  const text = new Document(value, asText, { schema: 'failsafe' }).toString({
    collectionStyle: 'flow',
    lineWidth: 0,
  })
  return text.trimEnd().replaceAll(/(?<=\[) | (?=\])/g, '')
}

/** Parses a file that does not exist yet, so that its line numbers would not help. @throws Fault options/invalid */
export function checkRendered(
  text: string,
  { path, environment }: { readonly path: string; readonly environment: Environment },
): ClusterFile {
  try {
    return parseClusterFile(text, { path, environment })
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    const mistakes = error.message.split('\n').filter((line) => line.startsWith(path))
    const reasons = mistakes.map((line) => line.slice(path.length).replace(/^:\d+: /, ''))
    throw new Fault('options/invalid', `these options do not describe a valid cluster: ${reasons.join('; ')}`)
  }
}
