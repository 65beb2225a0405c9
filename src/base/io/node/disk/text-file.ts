/** Reads a text file that a person has saved. */
import { readFileSync } from 'node:fs'
import { encodingProblem } from '#base/lib/saved-text.ts'

/**
 * Reads a file in UTF-8, without its byte order mark. An invalid byte becomes U+FFFD, because it may be in a comment.
 *
 * @throws the error of the system call, or an Error that names the file's encoding
 */
export function readTextFile(path: string): string {
  const file = readFileSync(path)
  const problem = encodingProblem(file)
  if (problem !== undefined) throw new Error(problem)
  return new TextDecoder().decode(file)
}
