/** Fills in the templates of a stack file, such as `{{.Node.Hostname}}`. */

import type { Service } from './project.ts'

const fields = ['Node.Hostname', 'Node.ID', 'Service.Name', 'Task.Slot'] as const
export type TemplateValues = Readonly<Record<(typeof fields)[number], string>>

const template = new RegExp(`{{\\s*\\.(${fields.join('|')})\\s*}}`, 'g')

export const fillTemplates = (text: string, values: TemplateValues): string =>
  text.replace(template, (_, field: keyof TemplateValues) => values[field])

/** Finds a template of Swarm that would stay as it is. Other programs have templates too. */
export const findUnknownTemplate = ({ hostname, environment = {} }: Service): string | undefined =>
  [hostname, ...Object.values(environment)]
    .flatMap(
      (text) => text?.replace(template, '').match(/{{[^}]*\.(Node|Service|Task)\..*?}}/g) ?? [],
    )
    .at(0)
