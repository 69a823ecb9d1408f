/* SPDX-License-Identifier: Apache-2.0
 *
 * An intrusive, circular, doubly linked list. Each element embeds a node;
 * list_of() maps the node to its element.
 */
#ifndef TALLY_BASE_LIST_H
#define TALLY_BASE_LIST_H

#include <stddef.h>

struct list {
	struct list *next;
	struct list *prev;
};

#define list_of(node, type, member)                                            \
	((type *)(void *)((char *)(node)-offsetof(type, member)))

#define list_each(pos, head)                                                   \
	for (struct list *pos = (head)->next; pos != (head); pos = pos->next)

/* Safe against removal of pos itself. */
#define list_each_safe(pos, tmp, head)                                         \
	for (struct list *pos = (head)->next, *tmp = pos->next; pos != (head); \
	     pos = tmp, tmp = pos->next)

static inline void list_init(struct list *head)
{
	head->next = head->prev = head;
}

static inline bool list_empty(const struct list *head)
{
	return head->next == head;
}

static inline void list_add_tail(struct list *head, struct list *node)
{
	node->prev = head->prev;
	node->next = head;
	head->prev->next = node;
	head->prev = node;
}

static inline void list_del(struct list *node)
{
	node->prev->next = node->next;
	node->next->prev = node->prev;
	list_init(node);
}

/* Remove and return the first node, or NULL if the list is empty. */
static inline struct list *list_pop(struct list *head)
{
	struct list *node = head->next;

	if (node == head)
		return NULL;
	list_del(node);
	return node;
}

/* Append all nodes of `from` to `to`, leaving `from` empty. */
static inline void list_splice_tail(struct list *to, struct list *from)
{
	if (list_empty(from))
		return;
	from->next->prev = to->prev;
	to->prev->next = from->next;
	from->prev->next = to;
	to->prev = from->prev;
	list_init(from);
}

#endif
