/** The first process in the namespaces of a trial. Its arguments are the directory of the images, the trial and its steps. */
import { runCompose } from './compose.ts'
import { runKubernetes } from './kubernetes.ts'
import { prepareNamespaces } from './namespaces.ts'

const [images = '', trial, ...steps] = process.argv.slice(2)
await prepareNamespaces()
const hasPassed = await (trial === 'compose' ? runCompose(images) : runKubernetes(images, steps))
process.exit(hasPassed ? 0 : 1)
