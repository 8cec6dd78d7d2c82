package console

import "errors"

// errProtected refuses what Config.ProtectData keeps from operators.
var errProtected = errors.New("this node neither shows messages nor deletes jobs, because Config.ProtectData is set")

// withoutData returns the job without the values that the program has given it, except for errors
// and the note, which an operator needs.
func (j job) withoutData() job {
	j.Args = "(hidden)"
	j.Output = ""
	j.Position = ""
	j.Metadata = nil
	j.UniqueKey = ""
	j.LimitKey = ""
	j.OrderKey = ""
	return j
}

// pageStatus is a Status with what only the page needs.
type pageStatus struct {
	Status
	ProtectData bool              `json:"protect_data,omitempty"`
	Former      map[string]string `json:"former,omitempty"`
}

func (h *Handler) forPage(doc Status) pageStatus {
	return pageStatus{doc, h.cfg.ProtectData, doc.former}
}
