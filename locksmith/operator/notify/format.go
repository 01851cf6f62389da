package notify

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/coordd/coordd/locksmith/config"
)

// This file encodes an event for each kind of webhook. Machines choose their names, and hooks their errors, so the text cannot be trusted.
// Each format gets it in a form in which its service reads no markup, no mention, and no link that hides its address.

type object = map[string]any

// encode returns the header and the body of the request for an event.
func encode(format config.Format, e *Event) (http.Header, []byte) {
	switch format {
	case config.FormatSlack:
		return asJSON(forSlack(e))
	case config.FormatMattermost:
		return asJSON(forMattermost(e))
	case config.FormatTeams:
		return asJSON(forTeams(e))
	case config.FormatNtfy:
		return forNtfy(e)
	}
	return asJSON(struct {
		*Event
		Title   string `json:"title"`
		Message string `json:"message"` // not "text": a chat service would accept that, and read it as markup
	}{e, e.Kind.title(), strings.Join(e.lines(), "\n")})
}

func asJSON(document any) (http.Header, []byte) {
	body, err := json.Marshal(document)
	if err != nil {
		panic(fmt.Sprintf("notify: encode %T: %v", document, err)) // Event.add and decodeLedger have checked the times
	}
	return http.Header{"Content-Type": {"application/json"}}, body
}

// forSlack escapes the text, because mentions and links are written in angle brackets. Without link_names, an @ is only a character.
func forSlack(e *Event) object {
	escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	text := e.Kind.title() + "\n" + strings.Join(e.lines(), "\n")
	return object{"text": escape.Replace(text), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}
}

// forMattermost puts the text into a code block, the only place without Markdown and mentions. Even there the server rewrites
// Slack's angle brackets, and no escape prevents that.
func forMattermost(e *Event) object {
	text, fence := strings.ReplaceAll(strings.Join(e.lines(), "\n"), "<", "‹"), "```"
	for strings.Contains(text, fence) {
		fence += "`"
	}
	return object{"text": "**" + e.Kind.title() + "**\n" + fence + "\n" + text + "\n" + fence}
}

// forTeams returns an Adaptive Card, as a workflow's webhook takes it. A TextRun has no Markdown, unlike a TextBlock, and a
// mention needs an entity.
func forTeams(e *Event) object {
	body := []object{{"type": "TextBlock", "text": e.Kind.title(), "weight": "Bolder", "wrap": true}}
	for _, text := range e.lines() {
		body = append(body, object{"type": "RichTextBlock", "spacing": "Small", "inlines": []object{{"type": "TextRun", "text": text}}})
	}
	card := object{"type": "AdaptiveCard", "version": "1.2", "body": body, "msteams": object{"width": "Full"}}
	return object{"type": "message", "attachments": []object{{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}}}
}

// forNtfy returns the message as the body. ntfy takes it as plain text unless a header says otherwise.
func forNtfy(e *Event) (http.Header, []byte) {
	header := http.Header{"Content-Type": {"text/plain; charset=utf-8"}, "X-Title": {e.Kind.title()}}
	if e.Kind.needsPerson() {
		header.Set("X-Priority", "high")
	}
	return header, []byte(strings.Join(e.lines(), "\n"))
}
