/**
 * Names the list in which a node publishes its containers' projects and names, if it isolates them. Every process loads
 * this file, so the code that builds the list is in member-list.ts.
 */

export const memberListName = 'members'
